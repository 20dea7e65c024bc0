//! Tests steady load on a server whose responses take a second, with default settings.

use std::time::Duration;

use futures::future::join_all;
use leasehold::Locker;
use leasehold_postgres::BACKEND_SQL;

use crate::support::{CPU_HEAVY, Database, LONG, RUNTIME, SECOND, connect_locker, execute};

/// Requests `rate` free keys per second, and drops each guard immediately. Returns how many of
/// each second's requests were granted.
async fn granted_by_second(locker: &Locker, rate: u32, seconds: u32, wait_secs: u32) -> Vec<usize> {
    let began = RUNTIME.now();
    let mut tasks = Vec::new();
    for number in 0..rate * seconds {
        RUNTIME.sleep_until(began + SECOND * number / rate).await;
        let request = locker.lock(number.to_string()).wait(SECOND * wait_secs);
        tasks.push(tokio::spawn(async { request.await.is_ok() }));
    }

    let outcomes: Vec<_> = join_all(tasks).await.into_iter().map(Result::unwrap).collect();
    outcomes
        .chunks(rate as usize)
        .map(|second| second.iter().filter(|is_granted| **is_granted).count())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_requests_a_second_are_all_granted() {
    let _exclusive = CPU_HEAVY.lock().await;
    let relay = Database::new().relay();
    let locker = connect_locker(relay.url()).await;

    relay.delay(SECOND / 2);
    assert_eq!(granted_by_second(&locker, 100, 15, 10).await, [100; 15]);
}

/// The server has time for only one batch in a call, so its capacity is cheap to exceed tenfold: a
/// round trip carries 32 requests with their releases, and every sixth is a sweep.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_ten_times_capacity_backend_keeps_throughput_and_leases() {
    let _exclusive = CPU_HEAVY.lock().await;
    let database = Database::new();
    let hurried = BACKEND_SQL.replace("statement_timestamp() + '250ms'", "statement_timestamp()");
    assert_ne!(hurried, BACKEND_SQL);
    execute(&database.url(), &hurried).await;
    let relay = database.relay();
    let locker = connect_locker(relay.url()).await;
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
