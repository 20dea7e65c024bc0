//! Tests many waiting tasks in one process.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::future::join_all;
use leasehold::{LockBackend as _, Locker, Timestamp, backend::Acquire};

use crate::{
    faults::shifted_clock,
    support::{
        CPU_HEAVY, Database, LONG, RUNTIME, connect, execute, expect_granted, expect_in_time,
        query_i64, request, session, wait_for_waiters, wait_until,
    },
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it takes a while"]
async fn six_thousand_waiters_need_at_most_five_operations_each() {
    const TASKS: usize = 6_000;
    let _exclusive = CPU_HEAVY.lock().await;

    // `limit` is the capacity of a key. With 100, every tenth task writes and the others read.
    for (keys, limit) in [(200, 1), (200, 3), (30, 100)] {
        let relay = Database::new().relay();
        let locker = Locker::new(connect(relay.url()).await);
        let kept = locker.lock("kept").ttl(Duration::from_secs(10)).keep_alive();
        let kept = kept.acquire().await.unwrap();
        let began = RUNTIME.now();
        let in_use: Arc<[_]> = (0..keys).map(|_| AtomicU32::new(0)).collect();

        let tasks = (0..TASKS).map(|n| {
            let key = n % keys;
            let in_use = Arc::clone(&in_use);
            let (request, weight) = match limit {
                1 => (locker.lock(key.to_string()), 1),
                3 => (locker.semaphore(key.to_string(), 3).permits(1), 1),
                _ if n / keys % 10 == 0 => (locker.write(key.to_string()), 100),
                _ => (locker.read(key.to_string()), 0),
            };
            tokio::spawn(async move {
                let guard = request.wait(LONG * 4).acquire().await.unwrap();
                assert!(in_use[key].fetch_add(weight, SeqCst) + weight.max(1) <= limit);
                RUNTIME.sleep(Duration::from_millis(5)).await;
                in_use[key].fetch_sub(weight, SeqCst);
                drop(guard);
            })
        });
        join_all(tasks).await.into_iter().for_each(Result::unwrap);

        let took = RUNTIME.now().since(began);
        let operations = relay.operations();
        println!("{keys} keys, limit {limit}: {took:?}, {operations} operations");
        assert!(kept.is_valid() && operations <= 5 * TASKS);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_polling_waiter_keeps_two_hundred_queue_entries_alive() {
    let database = Database::new();
    let other = connect(database.url()).await;
    let relay = database.relay();
    let locker = Locker::new(connect(relay.url()).await);
    let held = request("a", LONG * 2);
    expect_granted(&other, &held).await;

    let readers = (0..200).map(|_| tokio::spawn(locker.read("a").wait(LONG * 2).acquire()));
    let readers: Vec<_> = readers.collect();
    wait_for_waiters(&other, held.key(), 200).await;

    // Skip the faster polls at the start. Both sleeps together exceed the TTL of a ticket.
    RUNTIME.sleep(Duration::from_secs(1)).await;
    let began = RUNTIME.now();
    let before = relay.operations();
    RUNTIME.sleep(Duration::from_secs(3)).await;
    let polls = u32::try_from(relay.operations() - before).unwrap();
    assert!(f64::from(polls) < 15.0 * RUNTIME.now().since(began).as_secs_f64(), "{polls}");
    assert_eq!(other.inspect(held.key()).await.unwrap().waiters.len(), 200);

    other.release(held.key(), held.id()).await.unwrap();
    let guards = expect_in_time("all readers are granted", join_all(readers)).await;
    assert!(guards.iter().all(|guard| matches!(guard, Ok(Ok(guard)) if guard.is_valid())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queue_entries_of_dead_process_are_hidden_skipped_and_swept() {
    let database = Database::new();
    let backend = connect(database.url()).await;
    let relay = database.relay();
    let dying = connect(relay.url()).await;
    let held = [request("a", LONG), request("b", LONG)];

    for held in &held {
        expect_granted(&backend, held).await;
        for _ in 0..50 {
            let dying = dying.clone();
            let request = request(held.key().as_str(), LONG);
            tokio::spawn(async move { dying.acquire(&request, Timestamp::MAX).await });
        }
        wait_for_waiters(&backend, held.key(), 50).await;
    }

    drop(relay);
    wait_for_waiters(&backend, held[0].key(), 0).await;

    backend.release(held[0].key(), held[0].id()).await.unwrap();
    let outcome = backend.acquire(&request("a", LONG), Timestamp::ORIGIN).await;
    assert!(matches!(outcome, Ok(Acquire::Granted(_))), "{outcome:?}");

    execute(&database.url(), &shifted_clock(100)).await;
    let rows = "SELECT (SELECT count(*) FROM leasehold.claims) + count(*) FROM leasehold.clients";
    let watcher = session(&database.url()).await;
    wait_until("no row is left", || async { query_i64(&watcher, rows).await == 0 }).await;
}
