//! Tests properties of keys, queues and notifications that the conformance suite does not cover.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{
    Holder, ListRequest, LockBackend as _, LockKey, Locker, Loss, Runtime, Timestamp,
    backend::Acquire,
};

use crate::support::{
    Database, LONG, RUNTIME, connect, execute, expect_granted, expect_in_time, lenient_config,
    query_i64, request, session, wait_for_waiters, wait_until,
};

#[tokio::test]
async fn keys_and_labels_may_contain_sql_and_json_syntax() {
    let url = Database::new().url();
    let locker = Locker::new(connect(&url).await);
    let greatest_key = "\u{10ffff}".repeat(128);
    let texts =
        ["'); DROP SCHEMA leasehold CASCADE; --", "$1 $$ \\u0000 \"}]", "%_", "NULL", "{a,b}"];

    for text in texts {
        let guard = locker.lock(text).label(text).acquire().await.unwrap();
        let listed = locker.list_page(&ListRequest::new(&text[..1]).unwrap()).await.unwrap().keys;
        assert_eq!(listed.iter().map(|listed| listed.key.as_str()).collect::<Vec<_>>(), [text]);
        assert_eq!(listed[0].state.leases[0].holder.label(), Some(text));

        assert_eq!(locker.revoke(text).await.unwrap().leases, 1);
        assert_eq!(expect_in_time("the holder is notified", guard.lost()).await, Loss::Revoked);
    }

    let _guard = locker.acquire(&*greatest_key).await.unwrap();
    assert_eq!(locker.list_page(&ListRequest::new("").unwrap()).await.unwrap().keys.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_waiter_delays_handoff_by_less_than_6_s() {
    let database = Database::new();
    let backend = connect(database.url()).await;
    let relay = database.relay();
    let held = request("a", LONG);
    let dead = request("a", LONG);
    let next = request("a", LONG);
    expect_granted(&backend, &held).await;

    let dying = connect(format!("{}&application_name=dying", relay.url())).await;
    tokio::spawn(async move { dying.acquire(&dead, Timestamp::MAX).await });
    wait_for_waiters(&backend, held.key(), 1).await;
    let watcher = session(&database.url()).await;
    let dying_sessions = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'dying'";
    assert_eq!(query_i64(&watcher, dying_sessions).await, 1);

    drop(relay);
    // A poll that is still in flight would accept the offer, and hold the key for its TTL.
    wait_until("the dead waiter's session ends", || async {
        query_i64(&watcher, dying_sessions).await == 0
    })
    .await;

    backend.release(held.key(), held.id()).await.unwrap();
    let began = RUNTIME.now();
    let outcome = backend.acquire(&next, backend.runtime().now() + LONG).await.unwrap();
    let waited = RUNTIME.now().since(began);
    assert!(
        matches!(outcome, Acquire::Granted(_)) && waited < Duration::from_secs(6),
        "{waited:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listen_delivers_handoff_and_after_reconnect_revocation() {
    let url = Database::new().url();
    let other = connect(&url).await;
    let watcher = session(&url).await;
    // This backend's clock is frozen, so it never polls.
    let (frozen, _clock) = Runtime::manual(RUNTIME.entropy().unit().to_bits());
    let listening = lenient_config(&url).listen(&url).runtime(frozen).connect().await.unwrap();
    let held = request("a", LONG);
    let next = request("a", LONG);
    expect_granted(&other, &held).await;

    let release = async {
        wait_for_waiters(&other, held.key(), 1).await;
        other.release(held.key(), held.id()).await.unwrap();
    };
    let (outcome, ()) = tokio::join!(
        expect_in_time("the handoff", listening.acquire(&next, Timestamp::MAX)),
        release
    );
    assert!(matches!(outcome, Ok(Acquire::Granted(_))), "{outcome:?}");
    drop(listening);

    let listeners =
        "FROM pg_stat_activity WHERE datname = current_database() AND query ^@ 'LISTEN'";
    let count = format!("SELECT count(*) {listeners} AND state = 'idle'");
    wait_until("the first listener disconnects", || async {
        query_i64(&watcher, &count).await == 0
    })
    .await;
    let locker = Locker::new(lenient_config(&url).listen(&url).connect().await.unwrap());
    let guard = locker.lock("b").ttl(LONG * 2).acquire().await.unwrap();

    execute(&url, &format!("SELECT pg_terminate_backend(pid, 30000) {listeners}")).await;
    wait_until("the listener reconnects", || async { query_i64(&watcher, &count).await == 1 })
        .await;

    Locker::new(other).revoke("b").await.unwrap();
    expect_in_time("the holder is notified", guard.lost()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_of_several_processes_are_served_fifo() {
    let url = Database::new().url();
    let backends = join_all((0..3).map(|_| connect(&url))).await;
    let held = request("a", LONG);
    let first = expect_granted(&backends[0], &held).await.token;
    let key = LockKey::new("a").unwrap();

    let mut waits = Vec::new();
    for n in 0..9 {
        let backend = backends[n % 3].clone();
        let request = request("a", LONG).with_holder(Holder::new(n.to_string()).unwrap());
        waits.push(tokio::spawn(async move {
            let outcome = backend.acquire(&request, Timestamp::MAX).await.unwrap();
            let granted_at = RUNTIME.now();
            let Acquire::Granted(grant) = outcome else { unreachable!() };
            backend.release(request.key(), request.id()).await.unwrap();
            (granted_at, grant.token)
        }));
        wait_for_waiters(&backends[0], &key, n + 1).await;
    }

    backends[0].release(&key, held.id()).await.unwrap();
    let turns = expect_in_time("all waiters are served", join_all(waits)).await;
    let (times, tokens): (Vec<_>, Vec<_>) = turns.into_iter().map(Result::unwrap).unzip();
    assert!(times.is_sorted() && tokens.is_sorted_by(|a, b| a < b) && first < tokens[0]);
}

#[test]
fn a_backend_outlives_the_executor_on_which_it_connected() {
    let url = Database::new().url();
    let executor = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let backend =
        executor().block_on(lenient_config(url).runtime(Runtime::tokio()).connect()).unwrap();

    executor().block_on(expect_granted(&backend, &request("a", LONG)));
}

#[tokio::test]
async fn short_wait_does_not_overtake_releases_of_dropped_guards() {
    // The backend's task runs on this thread, so it finds all operations at once.
    let backend =
        lenient_config(Database::new().url()).runtime(Runtime::tokio()).connect().await.unwrap();
    let locker = Locker::new(backend);
    let guards = join_all((0..200).map(|n| locker.acquire(n.to_string()))).await;

    guards.into_iter().for_each(|guard| drop(guard.unwrap()));
    // Let the locker's task pass all releases to the backend.
    tokio::task::yield_now().await;
    drop(locker.lock("199").wait(Duration::from_millis(1)).await.unwrap());
}
