//! Tests slow commits and lossless failovers with a synchronous standby and default settings.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{LockBackend as _, Locker};
use leasehold_postgres::{PostgresBackend, Severity};
use leasehold_test_servers::{PostgresServer, Relay, postgres::Pooler};

use crate::{
    preflight::findings,
    support::{
        LONG, RUNTIME, SECOND, connect, connect_locker, expect_granted, lenient_config, request,
        wait_until,
    },
};

async fn set_and_wait(server: &PostgresServer, setting: &str, value: &str) {
    server.sql(&format!("ALTER SYSTEM SET {setting} = '{value}'"));
    server.sql("SELECT pg_reload_conf()");
    wait_until("the setting applies", || async { server.sql(&format!("SHOW {setting}")) == value })
        .await;
}

/// A primary whose commits wait until the standby has applied them.
pub(crate) async fn primary_and_standby() -> (PostgresServer, PostgresServer) {
    let primary = PostgresServer::start_with(&["synchronous_commit=remote_apply"]);
    connect(primary.url()).await;

    let standby = PostgresServer::standby_of(&primary);
    set_and_wait(&primary, "synchronous_standby_names", "*").await;
    let state = "SELECT sync_state FROM pg_stat_replication";
    wait_until("the standby is synchronous", || async { primary.sql(state) == "sync" }).await;
    (primary, standby)
}

pub(crate) fn url_of_both(first: &PostgresServer, second: &PostgresServer) -> String {
    format!("postgres://postgres@127.0.0.1:{},127.0.0.1:{}/postgres", first.port(), second.port())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_commits_lose_no_lease_or_connection_under_contention() {
    let (primary, standby) = primary_and_standby().await;
    let relay = Relay::to_postgres(&primary, "postgres");

    let mut requests = Vec::new();
    let mut contenders = Vec::new();
    for number in 0..8 {
        let tenant = PostgresBackend::builder(relay.url()).lock_schema(format!("t{number}"));
        requests.push(Locker::new(tenant.connect().await.unwrap()).lock("leader"));
        requests.push(connect_locker(relay.url()).await.read("book"));
        requests.push(connect_locker(relay.url()).await.semaphore("pool", 8).permits(1));
    }
    for number in 0..4 {
        contenders.push(connect_locker(relay.url()).await);
        requests.push(contenders[number].lock(format!("own:{number}")));
    }
    set_and_wait(&standby, "recovery_min_apply_delay", "2s").await;

    let began = RUNTIME.now();
    let guards = join_all(requests.into_iter().map(|request| request.keep_alive().acquire())).await;
    assert!(RUNTIME.now().since(began) > SECOND * 3 / 2, "a grant waits for the standby");

    let connections = relay.connections();
    let contend = async |locker: &Locker| {
        while RUNTIME.now().since(began) < SECOND * 32 {
            drop(locker.lock("contended").wait(LONG * 2).await.unwrap());
        }
    };
    join_all(contenders.iter().map(contend)).await;
    let lost = guards.iter().filter(|guard| !guard.as_ref().is_ok_and(|guard| guard.is_valid()));
    assert_eq!((lost.count(), relay.connections()), (0, connections));
}

/// The commit takes longer than the silence timeout of a connection.
async fn assert_lock_survives_long_commit(standby: &PostgresServer, url: String) {
    let locker = connect_locker(url).await;
    set_and_wait(standby, "recovery_min_apply_delay", "6s").await;
    assert!(locker.lock("a").await.unwrap().is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_survives_long_commit_with_at_most_two_probes() {
    let (primary, standby) = primary_and_standby().await;
    let relay = Relay::to_postgres(&primary, "postgres");

    assert_lock_survives_long_commit(&standby, relay.url()).await;
    assert!(relay.connections() <= 1 + 2, "{}", relay.connections());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn lock_survives_long_commit_behind_pgbouncer() {
    let (primary, standby) = primary_and_standby().await;
    assert_lock_survives_long_commit(&standby, Pooler::in_front_of(&primary).url()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_lock_moves_to_promoted_standby_without_quarantine() {
    let (primary, standby) = primary_and_standby().await;
    let url = url_of_both(&standby, &primary);

    // The preflight's remedy sets `failover_wait` to 0.
    let finding = lenient_config(&url).preflight().await.unwrap().remove(0);
    assert!(finding.reason.contains("wait 30s"), "{finding}");
    primary.sql(&finding.remedy[finding.remedy.find("UPDATE").unwrap()..]);
    assert_eq!(findings(&lenient_config(&url)).await, []);

    let locker = connect_locker(url).await;
    let held = locker.lock("held").ttl(LONG * 2).await.unwrap();

    set_and_wait(&standby, "primary_conninfo", "").await;
    let standbys = "SELECT count(*) FROM pg_stat_replication";
    wait_until("the standby is disconnected", || async { primary.sql(standbys) == "0" }).await;

    set_and_wait(&primary, "log_statement", "all").await;
    let waiting = tokio::spawn(locker.lock("free").wait(SECOND * 15));
    wait_until("a probe has queried the primary", || async {
        primary.log().contains("strpos(query")
    })
    .await;

    standby.promote();
    assert!(waiting.await.unwrap().unwrap().token() > held.token());
    assert!(locker.is_locked("held").await.unwrap());
}

/// The standby is synchronous, but the other one confirms the grant.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum_commit_needs_the_pause_and_the_preflight_says_so() {
    let (mut primary, promoted) = primary_and_standby().await;
    let _other = PostgresServer::standby_of(&primary);
    set_and_wait(&primary, "synchronous_standby_names", "ANY 1 (*)").await;
    let states = "SELECT string_agg(sync_state, ' ') FROM pg_stat_replication";
    wait_until("both are synchronous", || async { primary.sql(states) == "quorum quorum" }).await;

    let finding = lenient_config(primary.url()).preflight().await.unwrap().remove(0);
    assert!(finding.remedy.contains("`ANY 1`"), "{finding}");

    set_and_wait(&promoted, "primary_conninfo", "").await;
    wait_until("one is disconnected", || async { primary.sql(states) == "quorum" }).await;
    let held = request("held", LONG);
    expect_granted(&connect(primary.url()).await, &held).await;
    primary.kill();
    promoted.promote();

    let backend = connect(promoted.url()).await;
    backend.inspect(held.key()).await.expect_err("the lease is lost, and the key may be held");
    assert!(backend.health().await.unwrap().quarantine > Duration::ZERO);
}

/// Follows the steps in the manual.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planned_switchover_to_asynchronous_standby_needs_no_quarantine() {
    let primary = PostgresServer::start();
    let backend = connect(primary.url()).await;
    let standby = PostgresServer::standby_of(&primary);
    let held = request("held", LONG * 2);

    primary.sql("UPDATE leasehold.meta SET failover_wait = '0'");
    let state = "SELECT state FROM pg_stat_replication";
    wait_until("the standby is streaming", || async { primary.sql(state) == "streaming" }).await;
    let before = expect_granted(&backend, &held).await.token;

    primary.run("pg_ctl", &["stop", "--pgdata=data", "--mode=fast"]);
    standby.promote();
    assert_eq!(findings(&lenient_config(standby.url())).await, [("replicas", Severity::Warn)]);
    standby.sql("UPDATE leasehold.meta SET failover_wait = '30s'");

    let backend = connect(url_of_both(&primary, &standby)).await;
    assert_eq!(backend.health().await.unwrap().quarantine, Duration::ZERO);
    assert!(expect_granted(&backend, &request("free", LONG)).await.token > before);
    assert!(backend.inspect(held.key()).await.unwrap().is_locked());
}
