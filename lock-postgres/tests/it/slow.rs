//! Tests slow and silent servers, and idle processes, with default settings.

use futures::future::join3;
use leasehold::ErrorKind;

use crate::support::{Database, RUNTIME, SECOND, connect_locker, query_i64, session, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn leases_waits_and_connection_survive_3_s_responses() {
    let database = Database::new();
    let old = database.relay();
    let new = database.relay();
    let locker = connect_locker(old.url()).await;
    let guard = locker.lock("kept").keep_alive().await.unwrap();
    let connections = old.connections();
    old.delay(SECOND * 3 / 2);
    new.delay(SECOND * 3 / 2);

    let waiting = async {
        for number in 0..5 {
            drop(locker.lock(format!("free:{number}")).await.unwrap());
            RUNTIME.sleep(SECOND * 2).await;
        }
    };
    let starting = async { drop(connect_locker(new.url()).await.lock("new").await.unwrap()) };
    join3(waiting, starting, RUNTIME.sleep(locker.config().ttl().get() + SECOND * 5)).await;
    assert!(guard.is_valid(), "{:?}", guard.loss());
    assert!(old.connections() <= connections + 3, "only the first late response is probed");
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_server_fails_try_acquire_and_reports_loss_on_time() {
    let relay = Database::new().relay();
    let locker = connect_locker(relay.url()).await;
    let guard = locker.lock("kept").ttl(SECOND * 6).keep_alive().await.unwrap();

    relay.partition();
    let began = RUNTIME.now();
    for attempts in 1..=4 {
        assert_eq!(locker.try_acquire("k").await.unwrap_err().kind(), ErrorKind::Unavailable);
        assert!(RUNTIME.now().since(began) < SECOND * 3 / 2 * attempts);
    }

    guard.lost().await;
    assert!(RUNTIME.now().since(began) < SECOND * 13 / 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_backend_sweeps_its_rows_and_then_sends_nothing() {
    let database = Database::new();
    let relay = database.relay();
    let locker = connect_locker(relay.url()).await;
    locker.lock("k").await.unwrap().finish().await.unwrap();

    RUNTIME.sleep(SECOND * 30).await;
    let rows = "SELECT count(*) FROM leasehold.claims";
    assert_eq!(query_i64(&session(&database.url()).await, rows).await, 0);

    let before = (relay.round_trips(), relay.connections());
    RUNTIME.sleep(SECOND * 12).await;
    assert_eq!((relay.round_trips(), relay.connections()), before);

    // A proxy closes the idle connection.
    relay.disconnect();
    let sessions = "SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = 'leasehold'";
    let watcher = session(&database.url()).await;
    wait_until("the session ends", || async { query_i64(&watcher, sessions).await == 0 }).await;

    // With this delay, connecting and acquiring together take longer than `op_timeout`.
    relay.delay(SECOND * 13 / 100);
    assert!(locker.try_acquire("k").await.unwrap().is_some());
}
