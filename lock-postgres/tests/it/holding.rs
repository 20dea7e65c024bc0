//! Keys, queues and messages, where the conformance suite does not look.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{
    Holder, ListRequest, LockBackend as _, LockKey, Locker, Loss, Runtime, Timestamp,
    backend::Acquire,
};

use crate::support::{
    Database, LONG, RUNTIME, connect, granted, number, patient, request, run, session, soon, until,
    until_waiters,
};

#[tokio::test]
async fn keys_and_labels_are_data_whatever_they_look_like() {
    let url = Database::new().url();
    let locker = Locker::new(connect(&url).await);
    let last = "\u{10ffff}".repeat(128);
    let texts =
        ["'); DROP SCHEMA leasehold CASCADE; --", "$1 $$ \\u0000 \"}]", "%_", "NULL", "{a,b}"];
    for text in texts {
        let guard = locker.lock(text).label(text).acquire().await.unwrap();
        let listed = locker.list_page(&ListRequest::new(&text[..1]).unwrap()).await.unwrap().keys;
        assert_eq!(listed.iter().map(|listed| listed.key.as_str()).collect::<Vec<_>>(), [text]);
        assert_eq!(listed[0].state.leases[0].holder.label(), Some(text));
        assert_eq!(locker.revoke(text).await.unwrap().leases, 1);
        assert_eq!(soon("the holder is told", guard.lost()).await, Loss::Revoked);
    }
    let _guard = locker.acquire(&*last).await.unwrap();
    assert_eq!(locker.list_page(&ListRequest::new("").unwrap()).await.unwrap().keys.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_whose_process_died_costs_the_next_about_three_seconds() {
    let database = Database::new();
    let (backend, relay) = (connect(database.url()).await, database.relay());
    let (held, dead, next) = (request("a", LONG), request("a", LONG), request("a", LONG));
    granted(&backend, &held).await;
    let dying = connect(format!("{}&application_name=dying", relay.url())).await;
    tokio::spawn(async move { dying.acquire(&dead, Timestamp::MAX).await });
    until_waiters(&backend, held.key(), 1).await;
    let watcher = session(&database.url()).await;
    let its = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'dying'";
    assert_eq!(number(&watcher, its).await, 1);
    drop(relay);
    // A question that is still on its way would take the offer, and so hold the key for its ttl.
    until("its session has ended", || async { number(&watcher, its).await == 0 }).await;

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
async fn a_listener_is_told_of_its_turn_and_of_a_revocation_also_after_it_was_cut_off() {
    let url = Database::new().url();
    let (other, watcher) = (connect(&url).await, session(&url).await);
    // Its clock stands still, so it never asks by itself.
    let (stopped, _clock) = Runtime::manual(RUNTIME.entropy().unit().to_bits());
    let listening = patient(&url).listen(&url).runtime(stopped).connect().await.unwrap();
    let (held, next) = (request("a", LONG), request("a", LONG));
    granted(&other, &held).await;
    let release = async {
        until_waiters(&other, held.key(), 1).await;
        other.release(held.key(), held.id()).await.unwrap();
    };
    let (outcome, ()) =
        tokio::join!(soon("its turn", listening.acquire(&next, Timestamp::MAX)), release);
    assert!(matches!(outcome, Ok(Acquire::Granted(_))), "{outcome:?}");
    drop(listening);

    let listeners =
        "FROM pg_stat_activity WHERE datname = current_database() AND query ^@ 'LISTEN'";
    let count = format!("SELECT count(*) {listeners} AND state = 'idle'");
    until("the first is gone", || async { number(&watcher, &count).await == 0 }).await;
    let locker = Locker::new(patient(&url).listen(&url).connect().await.unwrap());
    let guard = locker.lock("b").ttl(LONG * 2).acquire().await.unwrap();
    run(&url, &format!("SELECT pg_terminate_backend(pid, 30000) {listeners}")).await;
    until("it listens again", || async { number(&watcher, &count).await == 1 }).await;
    Locker::new(other).revoke("b").await.unwrap();
    soon("the holder is told", guard.lost()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_that_poll_in_several_processes_keep_their_order() {
    let url = Database::new().url();
    let (backends, held) = (join_all((0..3).map(|_| connect(&url))).await, request("a", LONG));
    let (first, key) = (granted(&backends[0], &held).await.token, LockKey::new("a").unwrap());
    let mut waits = Vec::new();
    for n in 0..9 {
        let backend = backends[n % 3].clone();
        let request = request("a", LONG).with_holder(Holder::new(n.to_string()).unwrap());
        waits.push(tokio::spawn(async move {
            let outcome = backend.acquire(&request, Timestamp::MAX).await.unwrap();
            let (at, Acquire::Granted(grant)) = (RUNTIME.now(), outcome) else { unreachable!() };
            backend.release(request.key(), request.id()).await.unwrap();
            (at, grant.token)
        }));
        until_waiters(&backends[0], &key, n + 1).await;
    }
    backends[0].release(&key, held.id()).await.unwrap();
    let turns = soon("all have their turn", join_all(waits)).await;
    let (times, tokens): (Vec<_>, Vec<_>) = turns.into_iter().map(Result::unwrap).unzip();
    assert!(times.is_sorted() && tokens.is_sorted_by(|a, b| a < b) && first < tokens[0]);
}

#[test]
fn a_backend_outlives_the_executor_on_which_it_connected() {
    let url = Database::new().url();
    let executor = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let backend = executor().block_on(patient(url).runtime(Runtime::tokio()).connect()).unwrap();
    executor().block_on(granted(&backend, &request("a", LONG)));
}

#[tokio::test]
async fn a_short_wait_comes_after_the_release_of_a_dropped_guard_however_many_others_there_are() {
    // The backend's task runs on this thread, so it finds all operations at once.
    let backend = patient(Database::new().url()).runtime(Runtime::tokio()).connect().await.unwrap();
    let locker = Locker::new(backend);
    let guards = join_all((0..200).map(|n| locker.acquire(n.to_string()))).await;
    guards.into_iter().for_each(|guard| drop(guard.unwrap()));
    // The locker's task gives the backend all the releases.
    tokio::task::yield_now().await;
    drop(locker.lock("199").wait(Duration::from_millis(1)).await.unwrap());
}
