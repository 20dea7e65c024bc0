//! Tests `RedisServer` and `Relay` as a user's tests would use them.

use std::time::Duration;

use leasehold::{Locker, Runtime};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::{RedisServer, Relay};

async fn connect_locker(url: String) -> Locker {
    Locker::new(RedisBackend::connect(url).await.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn relay_delays_and_partitions_one_client() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let relayed = connect_locker(relay.url()).await;
    let direct = connect_locker(server.url()).await;
    let guard = relayed.lock("job").ttl(Duration::from_secs(3)).keep_alive().await.unwrap();

    let runtime = Runtime::tokio();
    let delay = Duration::from_millis(50);
    relay.delay(delay);
    let start = runtime.now();
    assert!(relayed.inspect("job").await.unwrap().is_locked());
    assert!(runtime.now().since(start) >= delay * 2);
    relay.delay(Duration::ZERO);

    relay.partition();
    let next = direct.lock("job").wait(Duration::from_secs(30)).await.unwrap();
    assert!(!guard.is_valid() && next.token() > guard.token());

    relay.heal();
    drop(next);
    let _again = relayed.lock("job").wait(Duration::from_secs(30)).await.unwrap();
}

/// The setup that the manual gives for tests that flush.
async fn locker_without_quarantine(url: &str) -> Locker {
    Locker::new(RedisBackend::builder(url).without_quarantine().connect().await.unwrap())
}

/// Acts as a user's test that leaves a lease and a job's mark behind. It uses `try_acquire`, which
/// would fail during a quarantine.
async fn assert_clean_and_leave_state(locker: &Locker) -> leasehold::Guard {
    let guard = locker.lock("order").keep_alive().try_acquire().await.unwrap().unwrap();

    let job = locker.job("report", Duration::from_secs(3_600));
    let outcome = job.once("today", async |_| anyhow::Ok(())).await.unwrap();
    assert!(matches!(outcome, leasehold::JobOutcome::Ran(_)), "{outcome:?}");
    guard
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_quarantine_grants_at_once_after_flush_or_start() {
    let server = RedisServer::start();
    let shared = locker_without_quarantine(&server.url()).await;
    let mut left_behind = Vec::new();

    for flush in ["FLUSHDB", "FLUSHALL"].repeat(2) {
        server.command(&[flush]);
        let own = locker_without_quarantine(&server.url()).await;
        left_behind.push(assert_clean_and_leave_state(&own).await);

        for connected_before in [&own, &shared] {
            server.command(&[flush]);
            left_behind.push(assert_clean_and_leave_state(connected_before).await);
        }
    }

    let new_server = RedisServer::start();
    let guard =
        assert_clean_and_leave_state(&locker_without_quarantine(&new_server.url()).await).await;
    guard.finish().await.unwrap();
}
