//! Tests that bursts of concurrent requests are queued and batched without errors.

use std::time::Duration;

use leasehold::{LockBackend as _, Locker};
use leasehold_redis::{RedisBackend, RedisConfig};

use crate::support::{RedisServer, exclusive, expect_granted, runtime, without_recovery};

const BURST_SIZE: usize = 8_000;

/// The burst is far larger than the server can handle within one response timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn burst_of_requests_for_free_keys_is_granted() {
    let server = RedisServer::start();
    let config = without_recovery(&server).response_timeout(Duration::from_millis(500));
    let locker = Locker::new(config.connect().await.unwrap());

    let tasks: Vec<_> = (0..BURST_SIZE)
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

/// Acquires `count` free keys on the backend's thread. All requests are then queued before any is
/// sent, so the batch sizes don't depend on thread scheduling.
async fn acquire_burst(backend: &RedisBackend, count: usize) {
    let clone = backend.clone();
    let acquiring = backend.runtime().run(async move {
        let requests: Vec<_> =
            (0..count).map(|index| exclusive(&format!("{count}:{index}"))).collect();
        futures::future::join_all(requests.iter().map(|request| expect_granted(&clone, request)))
            .await
    });
    acquiring.await;
}

#[tokio::test]
async fn script_is_uploaded_at_most_once_per_connection() {
    let server = RedisServer::start();
    let backend = without_recovery(&server).lanes(2).connect().await.unwrap();

    let before = server.calls("eval");
    acquire_burst(&backend, 300).await;

    // One connection may upload the script before the other needs it.
    let uploads = server.calls("eval") - before;
    assert!((1..=2).contains(&uploads), "{uploads}");

    // Most requests are batched.
    assert!(server.calls("evalsha") < 60, "{}", server.calls("evalsha"));

    // A call that gets `NOSCRIPT` is retried with `EVALSHA` or `EVAL`, and the retry succeeds.
    let rejected = server.refusals("NOSCRIPT");
    let sent = server.calls("evalsha") + uploads;
    assert!(rejected * 2 <= sent, "{rejected} of {sent} calls got NOSCRIPT");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_burst_on_an_idle_connection_is_split_into_two_batches() {
    let server = RedisServer::start();
    let backend = without_recovery(&server).connect().await.unwrap();
    expect_granted(&backend, &exclusive("first")).await;

    for (count, scripts) in [(47, 1), (48, 2), (64, 2)] {
        let before = server.calls("evalsha");
        acquire_burst(&backend, count).await;
        assert_eq!(server.calls("evalsha") - before, scripts, "{count}");
    }
}

/// Asserts that no operation overtakes the release of a dropped guard while both are queued.
async fn assert_release_is_not_overtaken(configure: impl Fn(RedisConfig) -> RedisConfig) {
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
                    drop(again.expect("`try_acquire` overtook the release"));
                    assert!(!locker.is_locked(&key).await.unwrap(), "a read overtook the release");
                }
            })
        })
        .collect();

    for task in tasks {
        task.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_guard_is_released_in_order_under_load() {
    assert_release_is_not_overtaken(|config| config).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_guard_is_released_in_order_on_the_callers_executor() {
    assert_release_is_not_overtaken(|config| config.runtime(runtime())).await;
}
