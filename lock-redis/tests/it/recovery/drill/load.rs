//! Requests for free keys at a steady rate, while each response takes a second.
//! `LEASEHOLD_LOAD_SECONDS` sets the duration. The simulation tests rates beyond the capacity.

use super::*;

/// Requests per second.
const RATE: u32 = 100;

#[tokio::test(flavor = "multi_thread")]
async fn all_of_100_requests_a_second_are_granted() {
    let seconds = std::env::var("LEASEHOLD_LOAD_SECONDS").map_or(20, |text| text.parse().unwrap());
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let locker = connect_locker(relay.url()).await;
    let kept = locker.lock("kept").ttl(SECOND * 10).keep_alive().await.unwrap();

    let clock = runtime();
    let started = clock.now();
    let mut requests = Vec::new();
    for number in 0..RATE * seconds {
        clock.sleep_until(started + SECOND * number / RATE).await;
        if number == RATE {
            relay.delay(SECOND / 2);
        }
        let request = locker.lock(format!("k{number}")).wait(SECOND * 10);
        requests.push(tokio::spawn(request.acquire().map(|granted| u32::from(granted.is_ok()))));
    }

    let granted = futures::future::try_join_all(requests).await.unwrap();
    let by_second: Vec<u32> =
        granted.chunks(RATE as usize).map(|second| second.iter().sum()).collect();
    assert!(by_second.iter().all(|count| *count == RATE), "{by_second:?}");
    assert_eq!(kept.loss(), None);

    drop(kept);
    let (report, took) = timed(locker.shutdown(SECOND * 30)).await;
    assert!(report.unconfirmed == 0 && took < SECOND * 10, "releases have piled up for {took:?}");
}
