//! Tests connections that acknowledge data but never respond, and slow ones that resemble them.

use leasehold::{ErrorKind, Locker};
use leasehold_postgres::PostgresBackend;
use leasehold_test_servers::{PostgresServer, Relay, postgres::Pooler};

use crate::support::{
    Database, LONG, RUNTIME, SECOND, connect, connect_locker, expect_granted, request, session,
    wait_until,
};

async fn assert_short_lease_and_wait_survive_silence(relay: &Relay, url: String) {
    let holder = connect_locker(&url).await;
    let waiter = connect_locker(&url).await;
    let guard = holder.lock("kept").ttl(SECOND * 5).keep_alive().await.unwrap();

    relay.silence();
    drop(waiter.lock("free").wait(SECOND * 5 / 2).await.unwrap());

    RUNTIME.sleep(SECOND * 5).await;
    assert!(guard.is_valid(), "{:?}", guard.loss());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_lease_and_wait_survive_silent_connection() {
    let relay = Database::new().relay();
    assert_short_lease_and_wait_survive_silence(&relay, relay.url()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn pgbouncer_connection_is_replaced_if_silent_but_not_if_queued() {
    let server = PostgresServer::start();
    let pooler = Pooler::with(&server, "max_db_connections = 1");
    let port = pooler.url().parse::<tokio_postgres::Config>().unwrap().get_ports()[0];
    let relay = Relay::to_port(port);
    let url = format!("postgres://postgres@127.0.0.1:{}/postgres", relay.port());
    assert_short_lease_and_wait_survive_silence(&relay, url).await;

    // A call that only waits for the pool's single connection must not be abandoned.
    let backend = connect(pooler.url()).await;
    let hog = session(&pooler.url()).await;
    hog.batch_execute("BEGIN").await.unwrap();
    let request = request("a", LONG);
    tokio::join!(
        expect_granted(&backend, &request),
        hog.batch_execute("SELECT pg_sleep(2); COMMIT")
    )
    .1
    .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_response_timeout_replaces_silent_connection_sooner() {
    let relay = Database::new().relay();
    let config = PostgresBackend::builder(relay.url()).response_timeout(SECOND / 5);
    let backend = config.connect().await.unwrap();

    relay.silence();
    let began = RUNTIME.now();
    wait_until("a call succeeds", || async { backend.health().await.is_ok() }).await;
    assert!(RUNTIME.now().since(began) < SECOND * 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_call_succeeds_if_server_hides_its_sessions() {
    let url = Database::new().url();
    let backend = connect(format!("{url}?options=-ctrack_activities%3Doff")).await;
    let slow = "CREATE OR REPLACE FUNCTION leasehold.flush() RETURNS boolean
        RETURN pg_sleep(2) IS NOT NULL";
    session(&url).await.batch_execute(slow).await.unwrap();

    expect_granted(&backend, &request("a", LONG)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_makes_concurrent_connection_attempts_during_partition() {
    let relay = Database::new().relay();
    let backend = PostgresBackend::connect(relay.url()).await.unwrap();
    expect_granted(&backend, &request("a", LONG)).await;

    relay.partition();
    relay.disconnect();
    let before = relay.connections();
    // The first call may still find the old connection.
    while relay.connections() == before {
        backend.health().await.unwrap_err();
    }
    assert!((4..=6).contains(&(relay.connections() - before)), "{}", relay.connections());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connect_lazy_keeps_connecting_after_first_call_times_out() {
    let relay = Database::new().relay();
    relay.delay(SECOND);
    let locker = Locker::new(PostgresBackend::builder(relay.url()).connect_lazy().unwrap());

    let began = RUNTIME.now();
    assert_eq!(locker.try_acquire("a").await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert!(RUNTIME.now().since(began) < SECOND * 7);

    relay.delay(std::time::Duration::ZERO);
    drop(locker.lock("a").await.unwrap());
    assert_eq!(relay.connections(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listen_connection_is_replaced_if_silent_but_not_if_idle() {
    let database = Database::new();
    let relay = database.relay();
    let config = PostgresBackend::builder(database.url()).listen(relay.url());
    let locker = Locker::new(config.connect().await.unwrap());
    let _guard = locker.lock("a").ttl(LONG * 2).await.unwrap();

    RUNTIME.sleep(SECOND * 12).await;
    assert_eq!(relay.connections(), 1);

    relay.silence();
    wait_until("the listener reconnects", || async { relay.connections() == 2 }).await;
}
