//! A synchronous standby: slow commits, and failovers that lose nothing. Settings are the defaults.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{LockBackend as _, Locker};
use leasehold_postgres::{PostgresBackend, Severity};
use leasehold_test_servers::{PostgresServer, Relay, postgres::Pooler};

use crate::{
    preflight::findings,
    support::{LONG, RUNTIME, SECOND, connect, granted, patient, process, request, until},
};

async fn set(server: &PostgresServer, setting: &str, value: &str) {
    server.sql(&format!("ALTER SYSTEM SET {setting} = '{value}'"));
    server.sql("SELECT pg_reload_conf()");
    until("it is set", || async { server.sql(&format!("SHOW {setting}")) == value }).await;
}

/// A primary whose commits wait until the standby has applied them.
async fn primary_and_standby() -> (PostgresServer, PostgresServer) {
    let primary = PostgresServer::start_with(&["synchronous_commit=remote_apply"]);
    connect(primary.url()).await;
    let standby = PostgresServer::standby_of(&primary);
    set(&primary, "synchronous_standby_names", "*").await;
    let state = "SELECT sync_state FROM pg_stat_replication";
    until("it is synchronous", || async { primary.sql(state) == "sync" }).await;
    (primary, standby)
}

fn both(first: &PostgresServer, second: &PostgresServer) -> String {
    format!("postgres://postgres@127.0.0.1:{},127.0.0.1:{}/postgres", first.port(), second.port())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_of_2_s_cost_no_lease_among_readers_permits_and_tenants_or_beside_contention() {
    let (primary, standby) = primary_and_standby().await;
    let relay = Relay::to_postgres(&primary, "postgres");
    let mut requests = Vec::new();
    let mut contenders = Vec::new();
    for number in 0..8 {
        let tenant = PostgresBackend::builder(relay.url()).lock_schema(format!("t{number}"));
        requests.push(Locker::new(tenant.connect().await.unwrap()).lock("leader"));
        requests.push(process(relay.url()).await.read("book"));
        requests.push(process(relay.url()).await.semaphore("pool", 8).permits(1));
    }
    for number in 0..4 {
        contenders.push(process(relay.url()).await);
        requests.push(contenders[number].lock(format!("own:{number}")));
    }
    set(&standby, "recovery_min_apply_delay", "2s").await;

    let began = RUNTIME.now();
    let guards = join_all(requests.into_iter().map(|it| it.keep_alive().acquire())).await;
    assert!(RUNTIME.now().since(began) > SECOND * 3 / 2, "a grant waits for the standby");
    let connections = relay.connections();
    let contend = async |locker: &Locker| {
        while RUNTIME.now().since(began) < SECOND * 32 {
            drop(locker.lock("contended").wait(LONG * 2).await.unwrap());
        }
    };
    join_all(contenders.iter().map(contend)).await;
    let lost = guards.iter().filter(|guard| !guard.as_ref().is_ok_and(|it| it.is_valid()));
    assert_eq!((lost.count(), relay.connections()), (0, connections));
}

/// The commit takes longer than a connection may be silent.
async fn a_long_commit_is_awaited(standby: &PostgresServer, url: String) {
    let locker = process(url).await;
    set(standby, "recovery_min_apply_delay", "6s").await;
    assert!(locker.lock("a").await.unwrap().is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_of_6_s_costs_no_wait_and_two_probes() {
    let (primary, standby) = primary_and_standby().await;
    let relay = Relay::to_postgres(&primary, "postgres");
    a_long_commit_is_awaited(&standby, relay.url()).await;
    assert!(relay.connections() <= 1 + 2, "{}", relay.connections());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn a_commit_of_6_s_costs_no_wait_behind_pgbouncer() {
    let (primary, standby) = primary_and_standby().await;
    a_long_commit_is_awaited(&standby, Pooler::in_front_of(&primary).url()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_that_waits_for_a_promoted_standby_moves_there_and_needs_no_pause() {
    let (primary, standby) = primary_and_standby().await;
    let url = both(&standby, &primary);
    let found = patient(&url).preflight().await.unwrap().remove(0);
    assert!(found.reason.contains("wait 00:00:30"), "{found}");
    primary.sql(&found.remedy[found.remedy.find("UPDATE").unwrap()..]);
    assert_eq!(findings(&patient(&url)).await, []);
    let locker = process(url).await;
    let held = locker.lock("held").ttl(LONG * 2).await.unwrap();

    set(&standby, "primary_conninfo", "").await;
    let standbys = "SELECT count(*) FROM pg_stat_replication";
    until("it is cut off", || async { primary.sql(standbys) == "0" }).await;
    set(&primary, "log_statement", "all").await;
    let waiting = tokio::spawn(locker.lock("free").wait(SECOND * 15));
    until("a probe has asked", || async { primary.log().contains("strpos(query") }).await;
    standby.promote();
    assert!(waiting.await.unwrap().unwrap().token() > held.token());
    assert!(locker.is_locked("held").await.unwrap());
}

/// The steps of the manual.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planned_switchover_to_an_asynchronous_standby_needs_no_pause() {
    let primary = PostgresServer::start();
    let backend = connect(primary.url()).await;
    let standby = PostgresServer::standby_of(&primary);
    let held = request("held", LONG * 2);
    primary.sql("UPDATE leasehold.meta SET failover_wait = '0'");
    let state = "SELECT state FROM pg_stat_replication";
    until("it streams", || async { primary.sql(state) == "streaming" }).await;
    let before = granted(&backend, &held).await.token;

    primary.run("pg_ctl", &["stop", "--pgdata=data", "--mode=fast"]);
    standby.promote();
    assert_eq!(findings(&patient(standby.url())).await, [("replicas", Severity::Warn)]);
    standby.sql("UPDATE leasehold.meta SET failover_wait = '30s'");

    let backend = connect(both(&primary, &standby)).await;
    assert_eq!(backend.health().await.unwrap().quarantine, Duration::ZERO);
    assert!(granted(&backend, &request("free", LONG)).await.token > before);
    assert!(backend.inspect(held.key()).await.unwrap().is_locked());
}
