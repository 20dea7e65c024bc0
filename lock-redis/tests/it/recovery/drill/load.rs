//! Requests for free keys that come at a steady rate, while each answer takes a second.
//! `LEASEHOLD_LOAD_SECONDS` sets for how long.

use super::*;

/// How many locks a second the manual promises at that distance.
const CAPACITY: u32 = 120;

/// Returns how many requests were granted in each second, and how many tombstones the server has
/// got: a request that ran out after it was sent leaves one, and so would one that was never sent.
async fn load(rate: u32, wait: Duration) -> (Vec<u32>, u64) {
    let seconds = std::env::var("LEASEHOLD_LOAD_SECONDS").map_or(20, |it| it.parse().unwrap());
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let locker = process(relay.url()).await;
    let kept = locker.lock("kept").ttl(SECOND * 10).keep_alive().await.unwrap();
    let clock = runtime();
    let began = clock.now();
    let mut requests = Vec::new();
    for number in 0..rate * seconds {
        clock.sleep_until(began + SECOND * number / rate).await;
        if number == rate {
            relay.delay(SECOND / 2);
        }
        let request = locker.lock(format!("k{number}")).wait(wait);
        requests.push(tokio::spawn(request.acquire().map(|granted| u32::from(granted.is_ok()))));
    }
    let granted = futures::future::try_join_all(requests).await.unwrap();
    assert_eq!(kept.loss(), None);
    let (report, took) = timed(async {
        drop(kept);
        locker.shutdown(SECOND * 30).await
    })
    .await;
    assert!(report.unconfirmed == 0 && took < SECOND * 10, "releases have piled up for {took:?}");
    let granted = granted.chunks(rate as usize).map(|second| second.iter().sum()).collect();
    (granted, server.calls("zadd"))
}

#[tokio::test(flavor = "multi_thread")]
async fn all_of_100_requests_a_second_are_granted() {
    let (granted, _) = load(100, SECOND * 10).await;
    assert!(granted.iter().all(|count| *count == 100), "{granted:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn at_ten_times_its_capacity_a_backend_serves_that_capacity() {
    let (granted, tombstones) = load(CAPACITY * 10, SECOND * 5).await;
    let last: u32 = granted.iter().rev().take(10).sum();
    assert!(last >= CAPACITY * 10 * 3 / 4, "{granted:?}");
    assert!(tombstones < u64::from(CAPACITY) * granted.len() as u64, "{tombstones}");
}
