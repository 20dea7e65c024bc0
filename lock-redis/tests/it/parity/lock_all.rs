//! Tests `lock_all` while some of its keys are contended.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use leasehold::{Locker, Release};
use tokio::task::JoinSet;

use super::{Processes, ms, on_both};

/// Spawns tasks that contend for `key`, so that it has a waiter whenever it is released.
fn keep_contended(locker: &Locker, key: &'static str, stop: &Arc<AtomicBool>) -> JoinSet<()> {
    let mut users = JoinSet::new();
    for _ in 0..4 {
        let locker = locker.clone();
        let stop = Arc::clone(stop);
        users.spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                let guard = locker.lock(key).wait_forever().await.unwrap();
                locker.runtime().sleep(ms(10)).await;
                guard.release().await.unwrap();
            }
        });
    }
    users
}

#[tokio::test]
async fn lock_all_keeps_waiting_through_a_server_pause() {
    on_both(async |processes| {
        let Processes { one, other, server, .. } = &processes;
        let busy = other.acquire("b").await.unwrap();

        let waiting = one.lock_all(["a", "b"]).wait(ms(20_000)).acquire();
        let releasing = async {
            // After this delay, `lock_all` holds `a` and is queued for `b`.
            one.runtime().sleep(ms(600)).await;
            if let Some(server) = server {
                server.pause();
                one.runtime().sleep(ms(8_000)).await;
                server.resume();
            }
            busy.release().await.unwrap();
        };

        let (all, ()) = futures::join!(waiting, releasing);
        assert_eq!(all.unwrap().release().await.unwrap(), Release::Released);
    })
    .await;
}

#[tokio::test]
async fn lock_all_is_not_starved_by_constantly_contended_keys() {
    on_both(async |Processes { one, other, .. }| {
        for (busy, keys) in [
            (vec!["busy"], vec!["busy", "quiet"]),
            (vec!["busy"], vec!["a", "busy"]),
            (vec!["b", "d"], vec!["a", "b", "c", "d"]),
        ] {
            let stop = Arc::new(AtomicBool::new(false));
            let users: Vec<_> = busy.iter().map(|key| keep_contended(&other, key, &stop)).collect();
            for key in &busy {
                while one.inspect(*key).await.unwrap().waiters.len() < 2 {
                    tokio::task::yield_now().await;
                }
            }

            let all = one.lock_all(&keys).wait(ms(8_000)).await.unwrap();
            assert_eq!(all.keys().map(|key| key.as_str()).collect::<Vec<_>>(), keys);
            for (key, token) in all.tokens() {
                let state = one.inspect(key).await.unwrap();
                assert_eq!(state.leases.len(), 1);
                assert_eq!(state.leases[0].token, token);
            }
            assert_eq!(all.release().await.unwrap(), Release::Released);

            stop.store(true, Ordering::Relaxed);
            for mut users in users {
                while let Some(user) = users.join_next().await {
                    user.unwrap();
                }
            }
        }
    })
    .await;
}
