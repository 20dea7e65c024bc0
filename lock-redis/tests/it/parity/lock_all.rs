//! Several keys, while others use one of them in turn.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use leasehold::{Locker, Release};
use tokio::task::JoinSet;

use super::{Processes, ms, on_both};

/// Keeps the key busy: whenever it is released, somebody has waited for it.
fn in_turn(locker: &Locker, key: &'static str, over: &Arc<AtomicBool>) -> JoinSet<()> {
    let mut users = JoinSet::new();
    for _ in 0..4 {
        let (locker, over) = (locker.clone(), Arc::clone(over));
        users.spawn(async move {
            while !over.load(Ordering::Relaxed) {
                let guard = locker.lock(key).wait_forever().await.unwrap();
                locker.runtime().sleep(ms(10)).await;
                guard.release().await.unwrap();
            }
        });
    }
    users
}

#[tokio::test]
async fn a_wait_for_several_keys_outlasts_a_server_that_is_silent() {
    on_both(async |processes| {
        let Processes { one, other, server, .. } = &processes;
        let busy = other.acquire("b").await.unwrap();
        let waiting = one.lock_all(["a", "b"]).wait(ms(20_000)).acquire();
        let others = async {
            // By then it keeps `a`, and waits in the queue of `b`.
            one.runtime().sleep(ms(600)).await;
            if let Some(server) = server {
                server.pause();
                one.runtime().sleep(ms(8_000)).await;
                server.resume();
            }
            busy.release().await.unwrap();
        };
        let (all, ()) = futures::join!(waiting, others);
        assert_eq!(all.unwrap().release().await.unwrap(), Release::Released);
    })
    .await;
}

#[tokio::test]
async fn a_waiter_for_several_keys_gets_in_though_some_are_always_in_use() {
    on_both(async |Processes { one, other, .. }| {
        for (busy, keys) in [
            (vec!["busy"], vec!["busy", "quiet"]),
            (vec!["busy"], vec!["a", "busy"]),
            (vec!["b", "d"], vec!["a", "b", "c", "d"]),
        ] {
            let over = Arc::new(AtomicBool::new(false));
            let users: Vec<_> = busy.iter().map(|key| in_turn(&other, key, &over)).collect();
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
            over.store(true, Ordering::Relaxed);
            for mut users in users {
                while let Some(user) = users.join_next().await {
                    user.unwrap();
                }
            }
        }
    })
    .await;
}
