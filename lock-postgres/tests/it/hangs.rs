//! The connection to a hung server is kept, but a dead connection is still replaced quickly.

use leasehold::Locker;
use leasehold_postgres::{PostgresBackend, PostgresConfig};
use leasehold_test_servers::{PostgresServer, Relay};

use crate::support::{LONG, RUNTIME, SECOND, connect, connect_locker, wait_until};

/// The process ids of the sessions that carry lock operations, as opposed to probes.
pub(crate) fn main_sessions(server: &PostgresServer) -> Vec<String> {
    let sql = "SELECT pid FROM pg_stat_activity
        WHERE application_name = 'leasehold' AND query ~ 'leasehold.(run|apply)' ORDER BY pid";
    server.sql(sql).lines().map(str::to_owned).collect()
}

async fn keeps_connection_in_hang(configure: fn(PostgresConfig) -> PostgresConfig) -> bool {
    let server = PostgresServer::start();
    connect(server.url()).await;
    let locker = Locker::new(configure(PostgresConfig::new(server.url())).connect_lazy().unwrap());
    let _guard = locker.lock("kept").wait(LONG).await.unwrap();
    wait_until("the installer disconnects", || async { main_sessions(&server).len() == 1 }).await;
    let sessions = main_sessions(&server);

    server.pause();
    let locking = tokio::spawn(locker.lock("free").wait(LONG));
    RUNTIME.sleep(SECOND * 7).await;
    server.resume();

    let _next = locking.await.unwrap().unwrap();
    main_sessions(&server) == sessions
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hang_keeps_the_connection_unless_response_timeout_is_set() {
    let (by_default, with_connection_timeout, with_response_timeout) = tokio::join!(
        keeps_connection_in_hang(|config| config),
        keeps_connection_in_hang(|config| config.connection_timeout(SECOND * 2)),
        keeps_connection_in_hang(|config| config.response_timeout(SECOND * 2)),
    );

    assert!(by_default);
    assert!(with_connection_timeout, "an attempt that times out is no response");
    assert!(!with_response_timeout);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_that_becomes_a_hang_keeps_the_connection() {
    let server = PostgresServer::start_with(&["log_disconnections=on", "log_line_prefix=%a:"]);
    let locker = connect_locker(server.url()).await;
    server.sql("CREATE OR REPLACE FUNCTION leasehold.flush() RETURNS boolean RETURN pg_sleep(6) IS NOT NULL");
    let sessions = main_sessions(&server);

    let disconnections = || server.log().matches("leasehold:LOG:  disconnection").count();
    let before = disconnections();
    let locking = tokio::spawn(locker.lock("free").wait(LONG));
    wait_until("a probe has seen the stall", || async { disconnections() > before }).await;

    server.pause();
    RUNTIME.sleep(SECOND * 7).await;
    server.resume();

    let _guard = locking.await.unwrap().unwrap();
    assert_eq!(main_sessions(&server), sessions);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_connection_is_not_kept_if_the_server_rejects_new_ones() {
    let server = PostgresServer::start();
    server.sql("CREATE DATABASE shop");
    let relay = Relay::to_postgres(&server, "shop");
    let backend = PostgresBackend::connect(relay.url()).await.unwrap();

    // Each rejection is so slow that the server first counts as silent.
    server.sql("ALTER DATABASE shop ALLOW_CONNECTIONS false");
    relay.delay(SECOND / 5);
    relay.silence();

    let began = RUNTIME.now();
    let is_rejected = || async { backend.health().await.unwrap_err().code().is_some() };
    wait_until("the backend reconnects", is_rejected).await;
    assert!(RUNTIME.now().since(began) < SECOND * 12);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backend_leaves_hung_primary_soon_after_promotion() {
    let primary = PostgresServer::start();
    connect(primary.url()).await;
    primary.sql("UPDATE leasehold.meta SET failover_wait = '0'");
    let standby = PostgresServer::standby_of(&primary);

    let url =
        format!("postgres://postgres@127.0.0.1:{},127.0.0.1:{}", primary.port(), standby.port());
    let hiding_sessions = format!("{url}?options=-ctrack_activities%3Doff");
    let lockers = [connect_locker(url).await, connect_locker(hiding_sessions).await];

    primary.pause();
    let readers = lockers.each_ref().map(|locker| tokio::spawn(locker.read("k").wait(LONG * 2)));
    RUNTIME.sleep(SECOND * 5).await;
    standby.promote();

    let promoted = RUNTIME.now();
    for reader in readers {
        drop(reader.await.unwrap().unwrap());
    }
    let took = RUNTIME.now().since(promoted);
    println!("locks resumed {took:?} after the promotion");
    assert!(took < SECOND * 8);
}
