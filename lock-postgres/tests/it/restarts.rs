//! Tests which starts of a server pause new locks.

use leasehold::{
    ContentionReason, LockBackend as _, Timestamp,
    backend::{Acquire, TryAcquire},
};
use leasehold_postgres::{FailoverCause, Severity};
use leasehold_test_servers::PostgresServer;

use crate::support::{
    LONG, SECOND, connect, expect_granted, lenient_config, request, wait_for_replay, wait_until,
};

/// Starts a server on which a user without special privileges owns the schema.
async fn start_primary(settings: &[&str]) -> PostgresServer {
    let server = PostgresServer::start_with(settings);
    server.sql("CREATE ROLE shop LOGIN; GRANT CREATE ON DATABASE postgres TO shop");
    connect(url(&server)).await;
    server
}

fn url(server: &PostgresServer) -> String {
    server.url_of("shop", "postgres")
}

/// Starts a standby, which a process that never sweeps then notices.
async fn attach_standby(primary: &PostgresServer) -> PostgresServer {
    let standby = PostgresServer::standby_of(primary);
    wait_for_replay(primary, &standby).await;

    lenient_config(url(primary)).connect_lazy().unwrap().health().await.unwrap();
    wait_for_replay(primary, &standby).await;
    standby
}

async fn assert_no_pause(server: &PostgresServer, key: &str) {
    let backend = connect(url(server)).await;
    assert_eq!(backend.health().await.unwrap().last_failover, None, "{key}");
    expect_granted(&backend, &request(key, LONG * 10)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_without_a_visible_new_timeline_pauses_locks() {
    for hides_timeline in [false, true] {
        let mut primary = start_primary(&[]).await;
        primary.sql("UPDATE leasehold.meta SET failover_wait = '10s'");
        let mut standby = attach_standby(&primary).await;

        standby.stop();
        let lost = expect_granted(&connect(url(&primary)).await, &request("a", SECOND * 10)).await;
        primary.kill();
        if hides_timeline {
            standby.start_again();
            standby.promote();
            standby.sql("REVOKE EXECUTE ON FUNCTION pg_walfile_name FROM PUBLIC");
        } else {
            standby.remove_standby_signal();
            standby.start_again();
        }

        let backend = connect(url(&standby)).await;
        let next = request("a", SECOND);
        let outcome = backend.try_acquire(&next).await.unwrap();
        let TryAcquire::Held(held) = outcome else { panic!("two holders: {outcome:?}") };
        assert_eq!(held.reason, ContentionReason::Quarantine);

        let health = backend.health().await.unwrap();
        assert_eq!(health.last_failover.unwrap().cause, FailoverCause::Recovery);
        let found = lenient_config(url(&standby)).preflight().await.unwrap();
        let found = found.iter().find(|finding| finding.check == "lock").unwrap();
        assert!(
            found.severity == Severity::Warn && found.reason.contains("as a primary"),
            "{found}"
        );

        let outcome = backend.acquire(&next, Timestamp::MAX).await.unwrap();
        let Acquire::Granted(grant) = outcome else { panic!("{outcome:?}") };
        assert!(grant.token > lost.token);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_process_notices_a_new_standby() {
    let primary = start_primary(&[]).await;
    let backend = connect(url(&primary)).await;
    expect_granted(&backend, &request("keeps it connected", LONG * 10)).await;

    let standby = PostgresServer::standby_of(&primary);
    let noted = "SELECT timeline LIKE '%had_standby%' FROM leasehold.meta";
    wait_until("the standby is noted", || async { standby.sql(noted) == "t" }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clean_restart_of_a_primary_with_a_standby_costs_no_pause() {
    let mut primary = start_primary(&[]).await;
    let _standby = attach_standby(&primary).await;

    primary.stop();
    primary.start_again();
    assert_no_pause(&primary, "a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_of_a_server_with_only_a_logical_subscriber_costs_no_pause() {
    let mut server = start_primary(&["wal_level=logical"]).await;
    let subscriber = PostgresServer::start();
    server.sql("CREATE PUBLICATION p");
    subscriber.sql(&format!("CREATE SUBSCRIPTION s CONNECTION '{}' PUBLICATION p", server.url()));
    let senders = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'";
    wait_until("it subscribes", || async { server.sql(senders) == "1" }).await;
    assert_no_pause(&server, "before").await;

    server.restart();
    assert_no_pause(&server, "after").await;
}
