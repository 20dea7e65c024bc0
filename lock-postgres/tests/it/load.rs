//! Steady load on a server whose answers take a second. Settings are the defaults.

use std::time::Duration;

use futures::future::join_all;
use leasehold::Locker;
use leasehold_postgres::PostgresBackend;

use crate::{
    support::{BUSY, Database, LONG, RUNTIME, SECOND, process, run},
    upgrade::SCHEMA_2,
};

/// Asks for free keys at this rate, and drops each guard at once. Returns how many of the requests
/// of each second were granted.
async fn granted_by_second(locker: &Locker, rate: u32, seconds: u32, wait: u32) -> Vec<usize> {
    let began = RUNTIME.now();
    let mut tasks = Vec::new();
    for number in 0..rate * seconds {
        RUNTIME.sleep_until(began + SECOND * number / rate).await;
        let request = locker.lock(number.to_string()).wait(SECOND * wait);
        tasks.push(tokio::spawn(async { request.await.is_ok() }));
    }
    let outcomes: Vec<_> = join_all(tasks).await.into_iter().map(Result::unwrap).collect();
    outcomes.chunks(rate as usize).map(|second| second.iter().filter(|it| **it).count()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_requests_a_second_are_all_granted() {
    let _alone = BUSY.lock().await;
    let relay = Database::new().relay();
    let locker = process(relay.url()).await;
    relay.delay(SECOND / 2);
    assert_eq!(granted_by_second(&locker, 100, 15, 10).await, [100; 15]);
}

/// On schema 2, whose capacity is small enough to be exceeded tenfold at little cost: 32 requests
/// with their releases in a round trip, and a sweep in every sixth.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_ten_times_its_capacity_a_backend_serves_most_of_that_and_renews_its_leases() {
    let _alone = BUSY.lock().await;
    let database = Database::new();
    run(&database.url(), SCHEMA_2).await;
    let relay = database.relay();
    let backend = PostgresBackend::builder(relay.url()).without_install().connect().await;
    let locker = Locker::new(backend.unwrap());
    let kept = locker.lock("kept").ttl(SECOND * 12).keep_alive().await.unwrap();
    relay.delay(SECOND / 2);
    let granted = granted_by_second(&locker, 270, 20, 3).await;
    assert!(granted[8..18].iter().sum::<usize>() > 270 * 2 / 3, "{granted:?}");
    assert!(kept.is_valid());
    drop(kept);

    // No releases have piled up.
    let before = relay.operations();
    relay.delay(Duration::ZERO);
    let _report = locker.shutdown(LONG).await;
    assert!(relay.operations() - before < 200, "{}", relay.operations() - before);
}
