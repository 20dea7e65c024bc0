//! Tests the connection that an idle process keeps, with default settings.

use std::time::Duration;

use leasehold::{Effect, ErrorKind, FencingToken, LockBackend as _, Locker, backend::TryAcquire};
use leasehold_postgres::PostgresConfig;
use leasehold_test_servers::{Log, PostgresServer, free_port, postgres::Pooler};

use crate::{
    process::Process,
    support::{
        Database, LONG, RUNTIME, SECOND, connect, execute, expect_granted, expect_in_time,
        new_user, query_i64, request, session, wait_until,
    },
    synchronous_standby::{primary_and_standby, url_of_both},
};

const THREE_MINUTES: Duration = Duration::from_secs(180);

/// A process that has done its last sweep, 25 s after its last call.
async fn idle_process(url: String) -> Process {
    let process = Process::connect(PostgresConfig::new(url)).await;
    process.skip(SECOND * 25).await;
    process.wait_until_next_timer_is_in(THREE_MINUTES).await;
    process
}

/// As [`idle_process`], for a process that does not keep its connection.
async fn disconnected_process(url: String) -> Process {
    let process = Process::connect(PostgresConfig::new(url)).await;
    process.skip(SECOND * 25).await;
    wait_for_disconnect(&process).await;
    process
}

async fn wait_for_disconnect(process: &Process) {
    wait_until("the process disconnects", || async {
        process.backend.first_connection().is_some()
    })
    .await;
}

#[tokio::test]
async fn lock_after_40_s_takes_one_round_trip() {
    let relay = Database::new().relay();
    let process = idle_process(relay.url()).await;
    let before = relay.round_trips();

    process.skip(SECOND * 15).await;
    let _guard = Locker::new(process.backend.clone()).lock("k").await.unwrap();
    assert_eq!((relay.round_trips() - before, relay.connections()), (1, 1));
}

#[tokio::test]
async fn idle_connection_is_silent_and_closed_after_three_minutes() {
    let database = Database::new();
    let relay = database.relay();
    let process = idle_process(relay.url()).await;
    let before = relay.round_trips();
    let watcher = session(&database.url()).await;
    let sessions = "SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = 'leasehold'";

    process.skip(THREE_MINUTES.saturating_sub(SECOND)).await;
    assert_eq!(query_i64(&watcher, sessions).await, 1);

    process.skip(SECOND).await;
    wait_until("the session ends", || async { query_i64(&watcher, sessions).await == 0 }).await;
    assert_eq!(relay.round_trips(), before);

    expect_granted(&process.backend, &request("k", LONG)).await;
    assert_eq!(relay.connections(), 2);
}

#[tokio::test]
async fn try_succeeds_after_the_server_has_closed_the_idle_connection() {
    let log = Log::start();
    let mut server = PostgresServer::start();
    let process = idle_process(server.url()).await;

    server.restart();
    wait_for_disconnect(&process).await;
    assert!(Locker::new(process.backend.clone()).try_acquire("k").await.unwrap().is_some());
    assert_eq!(log.count("can't be used"), 0);
}

/// The process's thread reads no socket between the two steps, as if it had been frozen.
#[tokio::test]
async fn try_succeeds_if_the_close_of_the_idle_connection_is_noticed_late() {
    let log = Log::start();
    let relay = Database::new().relay();
    let process = idle_process(relay.url()).await;

    relay.disconnect();
    expect_in_time("the try", expect_granted(&process.backend, &request("k", LONG))).await;
    assert_eq!((relay.connections(), log.count("can't be used")), (2, 0));
}

#[tokio::test]
async fn try_whose_first_response_is_lost_is_granted_or_refused() {
    let database = Database::new();
    expect_granted(&connect(database.url()).await, &request("held", LONG)).await;

    let relay = database.relay();
    let process = idle_process(relay.url()).await;
    relay.cut_an_answer();
    expect_in_time("the try", expect_granted(&process.backend, &request("free", LONG))).await;

    let process = idle_process(relay.url()).await;
    let before = (relay.operations(), relay.connections());
    relay.cut_an_answer();
    assert!(Locker::new(process.backend.clone()).try_acquire("held").await.unwrap().is_none());
    assert_eq!((relay.operations() - before.0, relay.connections() - before.1), (2, 1));
}

/// The first copy of the try could still reach that session. The id stays usable for polling.
#[tokio::test]
async fn repeated_try_that_is_refused_has_ended_the_stale_session() {
    let database = Database::new();
    let other = connect(database.url()).await;
    let held = request("k", LONG * 10);
    expect_granted(&other, &held).await;
    let relay = database.relay();
    let process = idle_process(relay.url()).await;
    let watcher = session(&database.url()).await;
    let latest = "SELECT pid::bigint FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = 'leasehold'
        ORDER BY backend_start DESC LIMIT 1";
    let stale = query_i64(&watcher, latest).await;

    relay.silence();
    let tried = request("k", LONG);
    let (outcome, ()) = tokio::join!(process.backend.try_acquire(&tried), async {
        process.clock.settle().await;
        process.skip(SECOND * 2).await;
    });
    assert!(matches!(outcome, Ok(TryAcquire::Held(_))), "{outcome:?}");
    let sessions = format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {stale}");
    wait_until("the session ends", || async { query_i64(&watcher, &sessions).await == 0 }).await;

    other.release(held.key(), held.id()).await.unwrap();
    expect_granted(&process.backend, &tried).await;
}

#[tokio::test]
async fn repeated_try_has_an_unknown_effect_if_the_stale_session_may_live() {
    let database = Database::new();
    expect_granted(&connect(database.url()).await, &request("k", LONG)).await;
    let user = new_user();
    let privileges = format!(
        "GRANT USAGE ON SCHEMA leasehold TO {user};
        GRANT EXECUTE ON ALL ROUTINES IN SCHEMA leasehold TO {user};
        REVOKE EXECUTE ON FUNCTION pg_terminate_backend FROM PUBLIC"
    );
    execute(&database.url(), &privileges).await;
    let relay = database.relay();
    let url = relay.url().replacen("postgres@", &format!("{user}@"), 1);
    let process = idle_process(url).await;

    relay.cut_an_answer();
    let error = process.backend.try_acquire(&request("k", LONG)).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
}

#[tokio::test]
async fn revoke_is_not_repeated_after_the_idle_connection_has_failed() {
    let relay = Database::new().relay();
    for token in [None, Some(FencingToken::try_from(1_u64).unwrap())] {
        let locker = Locker::new(idle_process(relay.url()).await.backend);
        let before = relay.operations();

        relay.cut_an_answer();
        let outcome = match token {
            None => locker.revoke("k").await,
            Some(token) => locker.revoke_lease("k", token).await,
        };
        let effect = outcome.unwrap_err().effect();
        assert_eq!((effect, relay.operations() - before), (Effect::Unknown, 1), "{token:?}");
    }
}

/// A probe can't finish here, since no time passes after the timeout.
#[tokio::test]
async fn waiter_loses_one_response_timeout_on_a_silently_dropped_connection() {
    let relay = Database::new().relay();
    let process = idle_process(relay.url()).await;

    relay.silence();
    let waiter = process.spawn_waiter("k");
    process.clock.settle().await;
    process.skip(SECOND * 2).await;
    waiter.expect_granted().await;
}

#[tokio::test]
async fn idle_connection_is_kept_if_its_first_call_is_only_slow() {
    let server = PostgresServer::start();
    let process = idle_process(server.url()).await;
    let sessions = "SELECT min(pid) FROM pg_stat_activity WHERE application_name = 'leasehold'";
    let first_session = server.sql(sessions);
    server.sql(
        "CREATE TABLE gate ();
        CREATE OR REPLACE FUNCTION leasehold.flush() RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN
            WHILE NOT EXISTS (SELECT FROM public.gate) LOOP PERFORM pg_sleep(0.01); END LOOP;
            RETURN true;
        END $$",
    );

    // For 3 s, the clock follows real time, so that a probe can finish.
    let waiter = process.spawn_waiter("k");
    for _ in 0..150 {
        RUNTIME.sleep(SECOND / 50).await;
        process.skip(SECOND / 50).await;
    }
    server.sql("INSERT INTO gate DEFAULT VALUES");
    waiter.expect_granted().await;

    assert_eq!(server.sql(sessions), first_session);
    assert!(!server.log().contains("canceling statement"), "{}", server.log());
}

#[cfg(feature = "__tls")]
#[tokio::test]
async fn idle_tls_connection_is_reused_and_replaced_if_closed() {
    let identity = leasehold_test_servers::secured::Identity::self_signed(2100);
    let rules = "hostssl all all 127.0.0.1/32 trust";
    let (server, root) = crate::tls::enabled::tls_server(&identity, &identity.certificate, rules);
    let relay = leasehold_test_servers::Relay::to_port(server.port());
    let url = format!("postgres://postgres@127.0.0.1:{}?sslrootcert={root}", relay.port());

    let process = idle_process(url.clone()).await;
    expect_granted(&process.backend, &request("reused", LONG)).await;
    assert_eq!(relay.connections(), 1);

    let process = idle_process(url).await;
    relay.disconnect();
    expect_in_time("the try", expect_granted(&process.backend, &request("k", LONG))).await;
}

#[tokio::test]
#[ignore = "in `./test setups`: it needs a standby"]
async fn try_finds_the_new_primary_after_a_failover_while_idle() {
    let (mut primary, standby) = primary_and_standby().await;
    primary.sql("UPDATE leasehold.meta SET failover_wait = '0'");
    let process = disconnected_process(url_of_both(&primary, &standby)).await;

    primary.kill();
    standby.promote();
    connect(standby.url()).await;
    standby.sql("UPDATE leasehold.meta SET closed_until = 0");
    expect_in_time("the try", expect_granted(&process.backend, &request("k", LONG))).await;
}

#[tokio::test]
async fn idle_process_with_two_hosts_leaves_a_replaced_primary() {
    let old = PostgresServer::start();
    connect(old.url()).await;
    old.sql("UPDATE leasehold.meta SET failover_wait = '0'");
    let new = PostgresServer::standby_of(&old);
    let process = disconnected_process(url_of_both(&old, &new)).await;

    new.promote();
    let held = request("k", LONG);
    expect_granted(&connect(new.url()).await, &held).await;
    assert!(process.backend.inspect(held.key()).await.unwrap().is_locked());
}

/// The listener is down, so that no test notification is under way when the clock jumps.
#[tokio::test]
async fn idle_connection_is_kept_with_a_listen_url() {
    let relay = Database::new().relay();
    let down = format!("postgres://postgres@127.0.0.1:{}", free_port());
    let process = Process::connect(PostgresConfig::new(relay.url()).listen(down)).await;
    process.skip(SECOND * 25).await;
    process.wait_until_next_timer_is_in(THREE_MINUTES).await;

    expect_granted(&process.backend, &request("k", LONG)).await;
    assert_eq!(relay.connections(), 1);
}

#[tokio::test]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn idle_process_frees_its_session_of_pgbouncer() {
    let server = PostgresServer::start();
    let pooler = Pooler::with(&server, "pool_mode = session\ndefault_pool_size = 1");
    let _idle = disconnected_process(pooler.url()).await;

    expect_granted(&connect(pooler.url()).await, &request("k", LONG)).await;
}
