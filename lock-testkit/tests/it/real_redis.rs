//! What users do with a Redis of their test's own.

use std::time::Duration;

use leasehold::{Locker, Runtime};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::{RedisServer, Relay};

async fn locker(url: String) -> Locker {
    Locker::new(RedisBackend::connect(url).await.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_delays_and_cuts_off_one_client() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let (far, near) = (locker(relay.url()).await, locker(server.url()).await);
    let guard = far.lock("job").ttl(Duration::from_secs(3)).keep_alive().await.unwrap();

    let (runtime, delay) = (Runtime::tokio(), Duration::from_millis(50));
    relay.delay(delay);
    let began = runtime.now();
    assert!(far.inspect("job").await.unwrap().is_locked());
    assert!(runtime.now().since(began) >= delay * 2);
    relay.delay(Duration::ZERO);

    relay.partition();
    let next = near.lock("job").wait(Duration::from_secs(30)).await.unwrap();
    assert!(!guard.is_valid() && next.token() > guard.token());
    relay.heal();
    drop(next);
    let _again = far.lock("job").wait(Duration::from_secs(30)).await.unwrap();
}

/// The setup that the manual gives for tests that flush.
async fn test_locker(url: &str) -> Locker {
    Locker::new(RedisBackend::builder(url).without_quarantine().connect().await.unwrap())
}

/// A test that leaves a lease and the mark of a job behind. A try fails in any quarantine.
async fn finds_nothing_of_earlier_tests(locker: &Locker) -> leasehold::Guard {
    let guard = locker.lock("order").keep_alive().try_acquire().await.unwrap().unwrap();

    let job = locker.job("report", Duration::from_secs(3_600));
    let outcome = job.once("today", async |_| anyhow::Ok(())).await.unwrap();
    assert!(matches!(outcome, leasehold::JobOutcome::Ran(_)), "{outcome:?}");
    guard
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_quarantine_each_test_can_flush_or_start_a_server() {
    let server = RedisServer::start();
    let shared = test_locker(&server.url()).await;
    let mut left_behind = Vec::new();

    for flush in ["FLUSHDB", "FLUSHALL"].repeat(2) {
        server.command(&[flush]);
        let own = test_locker(&server.url()).await;
        left_behind.push(finds_nothing_of_earlier_tests(&own).await);

        for connected_before in [&own, &shared] {
            server.command(&[flush]);
            left_behind.push(finds_nothing_of_earlier_tests(connected_before).await);
        }
    }

    let new = RedisServer::start();
    let guard = finds_nothing_of_earlier_tests(&test_locker(&new.url()).await).await;
    guard.finish().await.unwrap();
}
