//! A slow server costs time, never a lock, and an idle process lets it sleep. All settings are the
//! defaults.

use futures::future::join3;
use leasehold::ErrorKind;

use crate::support::{Database, RUNTIME, SECOND, number, process, session};

#[tokio::test(flavor = "multi_thread")]
async fn answers_of_3_s_cost_no_lease_no_wait_and_no_connection() {
    let database = Database::new();
    let (old, new) = (database.relay(), database.relay());
    let locker = process(old.url()).await;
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
    let starting = async { drop(process(new.url()).await.lock("new").await.unwrap()) };
    join3(waiting, starting, RUNTIME.sleep(locker.config().ttl().get() + SECOND * 5)).await;
    assert!(guard.is_valid(), "{:?}", guard.loss());
    assert!(old.connections() <= connections + 3, "only the first late answer is probed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_try_on_a_silent_server_fails_soon_and_a_loss_is_told_on_time() {
    let relay = Database::new().relay();
    let locker = process(relay.url()).await;
    let guard = locker.lock("kept").ttl(SECOND * 6).keep_alive().await.unwrap();
    relay.partition();
    let began = RUNTIME.now();
    for tries in 1..=4 {
        assert_eq!(locker.try_acquire("k").await.unwrap_err().kind(), ErrorKind::Unavailable);
        assert!(RUNTIME.now().since(began) < SECOND * 3 / 2 * tries);
    }
    guard.lost().await;
    assert!(RUNTIME.now().since(began) < SECOND * 13 / 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_process_leaves_no_row_and_then_sends_nothing_until_its_next_call() {
    let database = Database::new();
    let relay = database.relay();
    let locker = process(relay.url()).await;
    locker.lock("k").await.unwrap().finish().await.unwrap();
    RUNTIME.sleep(SECOND * 30).await;
    let rows = "SELECT count(*) FROM leasehold.claims";
    assert_eq!(number(&session(&database.url()).await, rows).await, 0);

    let before = (relay.round_trips(), relay.connections());
    // As a proxy does with an idle connection.
    relay.silence();
    RUNTIME.sleep(SECOND * 12).await;
    assert_eq!((relay.round_trips(), relay.connections()), before);
    // Connecting and trying take longer together than a try may.
    relay.delay(SECOND * 13 / 100);
    assert!(locker.try_acquire("k").await.unwrap().is_some());
}
