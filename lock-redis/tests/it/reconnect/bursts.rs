//! Many at once: they wait their turn, and get no errors.

use std::time::Duration;

use leasehold::{LockBackend as _, Locker};
use leasehold_redis::{RedisBackend, RedisConfig};

use crate::support::{RedisServer, exclusive, expect_granted, runtime, without_recovery};

const CROWD: usize = 8_000;

/// Far more than the server answers within the time of one answer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crowd_that_asks_for_free_keys_gets_in() {
    let server = RedisServer::start();
    let config = without_recovery(&server).response_timeout(Duration::from_millis(500));
    let locker = Locker::new(config.connect().await.unwrap());
    let tasks: Vec<_> = (0..CROWD)
        .map(|number| {
            let locker = locker.clone();
            tokio::spawn(async move {
                locker.lock(format!("user:{number}")).wait(Duration::from_secs(60)).await.map(drop)
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap().unwrap();
    }
}

/// Takes so many free keys. It runs on the backend's thread, so all have asked before anything is
/// sent, and the size of the groups does not depend on which thread is faster.
async fn ask_at_once(backend: &RedisBackend, crowd: usize) {
    let clone = backend.clone();
    let asking = backend.runtime().run(async move {
        let requests: Vec<_> = (0..crowd).map(|it| exclusive(&format!("{crowd}:{it}"))).collect();
        futures::future::join_all(requests.iter().map(|it| expect_granted(&clone, it))).await
    });
    asking.await;
}

#[tokio::test]
async fn a_new_server_gets_each_script_once_for_a_connection() {
    let server = RedisServer::start();
    let backend = without_recovery(&server).lanes(2).connect().await.unwrap();
    let before = server.calls("eval");
    ask_at_once(&backend, 300).await;
    // One connection may bring it before the other has asked.
    let with_text = server.calls("eval") - before;
    assert!((1..=2).contains(&with_text), "{with_text}");
    // Most go with others.
    assert!(server.calls("evalsha") < 60, "{}", server.calls("evalsha"));
    // A refused call is sent again, by its digest or with the text, and is not refused again.
    let (refused, sent) = (server.refusals("NOSCRIPT"), server.calls("evalsha") + with_text);
    assert!(refused * 2 <= sent, "{refused} of {sent} calls were refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crowd_at_an_idle_server_goes_in_two_halves() {
    let server = RedisServer::start();
    let backend = without_recovery(&server).connect().await.unwrap();
    expect_granted(&backend, &exclusive("first")).await;
    for (crowd, scripts) in [(47, 1), (48, 2), (64, 2)] {
        let before = server.calls("evalsha");
        ask_at_once(&backend, crowd).await;
        assert_eq!(server.calls("evalsha") - before, scripts, "{crowd}");
    }
}

/// No operation overtakes the release of a dropped guard, although both wait for their turn.
async fn what_was_dropped_is_free(configure: impl Fn(RedisConfig) -> RedisConfig) {
    let server = RedisServer::start();
    let locker = Locker::new(configure(without_recovery(&server)).connect().await.unwrap());
    let tasks: Vec<_> = (0..600)
        .map(|number| {
            let locker = locker.clone();
            tokio::spawn(async move {
                let key = format!("{number}");
                for _ in 0..5 {
                    drop(locker.acquire(&key).await.unwrap());
                    let again = locker.try_acquire(&key).await.unwrap();
                    drop(again.expect("tried before it was released"));
                    assert!(!locker.is_locked(&key).await.unwrap(), "asked before it was released");
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_task_dropped_is_free_to_it_in_a_crowd() {
    what_was_dropped_is_free(|config| config).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_task_dropped_is_free_to_it_in_a_crowd_on_the_callers_executor() {
    what_was_dropped_is_free(|config| config.runtime(runtime())).await;
}
