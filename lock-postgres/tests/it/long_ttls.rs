//! Tests requests whose TTL exceeds `failover_wait`.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{ContentionReason, ErrorKind, Locker};
use leasehold_postgres::{FailoverCause, Severity};
use leasehold_test_servers::PostgresServer;

use crate::support::{
    Database, LONG, RUNTIME, SECOND, connect, execute, expect_granted, expect_in_time,
    lenient_config, request, wait_for_waiters,
};

const HOUR: Duration = Duration::from_secs(3_600);

/// Simulates a restore, whose pause counts from the next call.
const LOSE_LEASES: &str =
    r#"UPDATE leasehold.meta SET timeline = '{"pending": "restore"}', failover_wait = '1ms'"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_lease_ends_before_its_key_is_granted_again() {
    const TTL: Duration = Duration::from_secs(8);
    let mut primary = PostgresServer::start();
    let partitioned = Locker::new(connect(primary.url()).await);
    primary.sql("UPDATE leasehold.meta SET failover_wait = '1s'");
    let mut standby = PostgresServer::standby_of(&primary);

    standby.kill();
    let lost = partitioned.lock("a").ttl(TTL).await.unwrap();
    primary.kill();
    standby.start_again();
    standby.promote();

    let locker = Locker::new(connect(standby.url()).await);
    let next = locker.lock("a").ttl(TTL).wait(LONG).await.unwrap();
    assert!(!lost.is_valid() && next.token() > lost.token());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_and_preflight_show_the_wait_until_an_operator_ends_it() {
    let url = Database::new().url();
    let backend = connect(&url).await;
    let locker = Locker::new(backend.clone());
    let held = request("held", HOUR);
    expect_granted(&backend, &held).await;
    let handover = locker.lock("moving").ttl(HOUR).await.unwrap().detach().await.unwrap();

    execute(&url, LOSE_LEASES).await;
    let _short = locker.lock("short").ttl(SECOND).wait(LONG).await.unwrap();
    expect_granted(&backend, &held).await;
    assert!(locker.health().await.unwrap().quarantine.is_zero());

    // Alone, and in one batch.
    let try_lock = |key| locker.lock(key).ttl(HOUR).fail_fast().acquire();
    let mut errors = vec![try_lock("a").await.unwrap_err()];
    errors
        .extend(join_all(["b", "c", "d"].map(try_lock)).await.into_iter().map(Result::unwrap_err));
    errors.push(locker.resume(handover).ttl(HOUR).fail_fast().acquire().await.unwrap_err());
    for error in errors {
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        assert_eq!(error.held().unwrap().reason, ContentionReason::Quarantine);
        assert!((HOUR - LONG..HOUR).contains(&error.retry_after().unwrap()), "{error}");
    }

    // A higher `failover_wait` does not move the time of the failover.
    execute(&url, "UPDATE leasehold.meta SET failover_wait = '2 hours'").await;
    try_lock("a").await.unwrap_err();

    let health = backend.health().await.unwrap();
    assert!(health.quarantine > HOUR - LONG, "{health:?}");
    assert_eq!(health.last_failover.unwrap().cause, FailoverCause::Restore);
    let found = lenient_config(&url).preflight().await.unwrap();
    let found = found.iter().find(|finding| finding.check == "lock").unwrap();
    assert_eq!(found.severity, Severity::Note);
    assert!(found.reason.contains("or copied, so a request waits until its own TTL"), "{found}");

    execute(&url, &found.remedy[found.remedy.find("UPDATE").unwrap()..]).await;
    let _long = try_lock("a").await.unwrap();
    let health = backend.health().await.unwrap();
    assert!(health.quarantine.is_zero() && health.last_failover.is_none(), "{health:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_waiters_neither_delay_a_short_one_nor_flood_the_server() {
    let database = Database::new();
    let relay = database.relay();
    let other = connect(database.url()).await;
    let locker = Locker::new(connect(relay.url()).await);
    execute(&database.url(), LOSE_LEASES).await;
    let holder = Locker::new(other.clone()).lock("a").ttl(SECOND).keep_alive().await.unwrap();

    let wait = |ttl| tokio::spawn(locker.lock("a").ttl(ttl).wait(HOUR));
    let long = [wait(HOUR), wait(HOUR), wait(HOUR)];
    // After a second, the first of them polls at most every 100 ms.
    RUNTIME.sleep(SECOND).await;
    let (began, before) = (RUNTIME.now(), relay.round_trips());
    RUNTIME.sleep(SECOND).await;
    let polls = u128::try_from(relay.round_trips() - before).unwrap();
    assert!(polls <= RUNTIME.now().since(began).as_millis() / 50, "{polls}");

    let short = wait(SECOND);
    wait_for_waiters(&other, holder.key(), 1).await;
    holder.finish().await.unwrap();
    drop(expect_in_time("the short request is granted", short).await.unwrap().unwrap());
    assert!(long.iter().all(|waiter| !waiter.is_finished()));

    execute(&database.url(), "UPDATE leasehold.meta SET closed_until = 0").await;
    let granted = long.map(async |waiter| waiter.await.unwrap().unwrap().finish().await.unwrap());
    expect_in_time("the long requests are granted", join_all(granted)).await;
}

#[tokio::test]
async fn zero_failover_wait_turns_the_wait_off() {
    let url = Database::new().url();
    let backend = connect(&url).await;

    execute(&url, "UPDATE leasehold.meta SET timeline = '0', failover_wait = '0'").await;
    expect_granted(&backend, &request("a", HOUR)).await;
}
