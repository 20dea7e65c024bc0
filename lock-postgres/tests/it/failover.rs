//! Tests the promotion of a standby that lacks the latest commits.

use std::time::Duration;

use leasehold::{Config, ContentionReason, ErrorKind, Locker, Release};
use leasehold_postgres::FailoverCause;
use leasehold_test_servers::PostgresServer;

use crate::{
    faults::shifted_clock,
    preflight::assert_refused,
    support::{LONG, RUNTIME, connect, lenient_config, wait_for_replay, wait_until},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs a standby"]
async fn promotion_preserves_mutual_exclusion_and_token_order() {
    const WAIT: Duration = Duration::from_secs(8);
    let mut primary = PostgresServer::start();
    let old = Locker::new(connect(primary.url()).await);
    primary.sql("UPDATE leasehold.meta SET failover_wait = '8s'");
    let mut standby = PostgresServer::standby_of(&primary);
    assert_refused(lenient_config(standby.url()), "role", "is a standby", ErrorKind::Unavailable)
        .await;

    let first = primary.port();
    let second = standby.port();
    let both = format!("postgres://postgres@127.0.0.1:{first},127.0.0.1:{second}/postgres");
    let backend = connect(both).await;
    let locker = Locker::with_config(backend.clone(), Config::builder().ttl(WAIT).build().unwrap());
    let replicated = locker.lock("replicated").ttl(LONG * 2).acquire().await.unwrap();
    let moving = locker.lock("moving").ttl(LONG * 2).acquire().await.unwrap();
    let handover = moving.detach().await.unwrap();

    // The standby's clock is behind. That is set here, so that no call can precede it.
    primary.sql(&shifted_clock(format!("-50 * (current_setting('port') = '{second}')::int")));
    wait_for_replay(&primary, &standby).await;

    // The standby misses this grant.
    standby.kill();
    let lost = old.lock("lost").ttl(WAIT).acquire().await.unwrap();
    primary.kill();
    standby.start_again();
    standby.promote();
    assert_eq!(standby.sql("SELECT count(*) FROM leasehold.claims WHERE key = 'lost'"), "0");

    wait_until("the new primary is found", || async { backend.health().await.is_ok() }).await;
    assert!(!backend.health().await.unwrap().quarantine.is_zero());
    let error = locker.try_acquire("lost").await.unwrap_err();
    assert_eq!(error.held().map(|held| held.reason), Some(ContentionReason::Quarantine), "{error}");
    assert!(error.retry_after().is_some_and(|after| after <= WAIT), "{error}");

    assert_eq!(locker.is_locked("lost").await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert!(locker.is_locked("replicated").await.unwrap());

    let error = locker.resume(handover).fail_fast().acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    replicated.extend(LONG).await.unwrap().or_lost().unwrap();

    let next = locker.lock("lost").wait(LONG).acquire().await.unwrap();
    assert!(!lost.is_valid() && next.token() > lost.token());
    assert_eq!(replicated.release().await.unwrap(), Release::Released);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs a standby"]
async fn holder_restores_an_extension_that_the_standby_missed() {
    const EXTENSION: Duration = Duration::from_secs(600);
    let mut primary = PostgresServer::start();
    connect(primary.url()).await;
    let mut standby = PostgresServer::standby_of(&primary);
    let first = primary.port();
    let second = standby.port();
    let both = format!("postgres://postgres@127.0.0.1:{first},127.0.0.1:{second}/postgres");
    let locker = Locker::new(connect(both).await);
    let renewed = locker.acquire("renewed").await.unwrap();
    let fixed = locker.lock("fixed").ttl(LONG).await.unwrap();

    wait_for_replay(&primary, &standby).await;

    standby.kill();
    for guard in [&renewed, &fixed] {
        guard.extend(EXTENSION).await.unwrap().or_lost().unwrap();
    }
    primary.kill();
    standby.start_again();
    standby.promote();

    for guard in [&renewed, &fixed] {
        let on_server = async || Some(locker.summary(guard.key()).await.ok()?.exclusive?.remaining);
        wait_until("the lease lasts as long as its guard", || async {
            on_server().await.is_some_and(|remaining| remaining >= guard.remaining())
        })
        .await;
        assert!(guard.remaining() > EXTENSION / 2);
        assert!(on_server().await.unwrap() <= EXTENSION, "the lease must not be prolonged");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs a standby"]
async fn failover_wait_counts_from_the_promotion() {
    let mut primary = PostgresServer::start();
    // An owner without `pg_read_all_stats` can date the promotion only by a checkpoint.
    primary.sql("CREATE ROLE shop LOGIN; GRANT CREATE ON DATABASE postgres TO shop");
    connect(primary.url_of("shop", "postgres")).await;
    primary.sql("UPDATE leasehold.meta SET failover_wait = '2s'");
    let standby = PostgresServer::standby_of(&primary);

    primary.kill();
    standby.promote();
    standby.sql("CHECKPOINT");
    RUNTIME.sleep(Duration::from_secs(3)).await;

    let backend = connect(standby.url_of("shop", "postgres")).await;
    let health = backend.health().await.unwrap();
    assert!(health.granted_ttl >= Duration::from_secs(2), "{health:?}");
    assert_eq!(health.last_failover.unwrap().cause, FailoverCause::Promotion);
}
