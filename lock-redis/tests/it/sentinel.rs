//! Tests discovery of the primary through Sentinels, and planned failovers.

use std::time::Duration;

use leasehold::{ErrorKind, Locker, fenced::FencedStore};
use leasehold_redis::{FencedRedis, RedisBackend};
use leasehold_test_servers::Log;

use crate::support::{
    contention::ContentionWorkload,
    defaults, eventually, id, runtime,
    sentinels::{self, NAME},
    server::until,
    without_recovery_at,
};

/// For a few seconds, the old primary still accepts writes from clients that missed the failover.
#[tokio::test(flavor = "multi_thread")]
async fn planned_failover_preserves_mutual_exclusion() {
    let (_primary, _replica, sentinels) = sentinels::watched();
    let workload = ContentionWorkload::start(RedisBackend::builder(sentinels.url())).await;
    workload.wait_for_grants(100).await;

    let before = sentinels.port();
    sentinels.fail_over();
    until("the primary changes", || sentinels.port() != before);

    workload.wait_for_grants(1_000).await;
    let longest = workload.stop().await;
    assert!(longest < Duration::from_secs(10), "a release was lost: {longest:?}");
}

#[tokio::test]
async fn short_quarantine_margin_is_raised_with_a_warning() {
    let (primary, _replica, sentinels) = sentinels::watched();
    let config = defaults(sentinels.url()).full_quarantine().max_ttl(Duration::from_secs(1));

    let log = Log::start();
    let backend = config.quarantine_margin(Duration::ZERO).connect().await.unwrap();
    let lines = log.take();
    let warnings =
        lines.iter().filter(|line| line.contains("`quarantine_margin` is raised to 12s"));
    assert_eq!(warnings.count(), 1, "{lines:#?}");

    primary.command(&["FLUSHALL"]);
    eventually("the quarantine has the raised margin", async || {
        backend.health().await.is_ok_and(|health| health.quarantine > Duration::from_secs(10))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fenced_redis_and_backend_without_quarantine_follow_a_failover() {
    let (primary, replica, sentinels) = sentinels::watched();
    let locker = Locker::new(without_recovery_at(sentinels.url()).connect().await.unwrap());
    let store = FencedRedis::connect(defaults(sentinels.url())).await.unwrap();
    let fence = locker.acquire("first").await.unwrap().fence();

    // Prevent the old primary's demotion, so that only the Sentinels reveal the failover.
    primary.command(&["ACL", "SETUSER", "default", "-slaveof", "-replicaof"]);
    let before = sentinels.port();
    sentinels.fail_over();
    until("the primary changes", || sentinels.port() != before);

    let exists = |name: &str| replica.command(&["EXISTS", name]).int() == 1;
    eventually("the store writes to the new primary", async || {
        store.write("value", fence, b"new").await.is_ok() && exists("lh:{value}:fenced")
    })
    .await;

    eventually("locks are taken on the new primary", async || {
        let key = id().expose_hex();
        locker.acquire(&key).await.is_ok() && exists(&format!("lh:{{{key}}}"))
    })
    .await;
    assert_eq!(primary.info("replication", "role").unwrap(), "master");
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_share_one_lookup_while_the_primary_is_down() {
    let (mut primary, mut replica, sentinels) = sentinels::watched();
    let (url, relay) = sentinels.behind_a_relay();
    let locker = Locker::new(RedisBackend::connect(url).await.unwrap());

    replica.kill();
    primary.kill();
    sentinels.detect_failures_quickly();

    let clock = runtime();
    let before = relay.round_trips();
    let started = clock.now();
    let waits =
        (0..8).map(|key| locker.lock(format!("k{key}")).wait(Duration::from_secs(3)).acquire());
    assert!(futures::future::join_all(waits).await.iter().all(Result::is_err));

    let lookups = u64::try_from(relay.round_trips() - before).unwrap();
    let max = 3 * (clock.now().since(started).as_secs() + 1);
    assert!((2..=max).contains(&lookups), "{lookups} lookups, at most {max}");
}

#[tokio::test]
async fn connect_error_names_an_unknown_primary() {
    let (_primary, _replica, sentinels) = sentinels::watched();
    let url = sentinels.url().replace(NAME, "other");

    let error = RedisBackend::connect(url).await.map(drop).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    assert!(error.to_string().contains("`other`"), "{error}");
}
