//! Tests responses that arrive late or never.

use futures::future::{join, join3, try_join_all};
use leasehold::{ErrorKind, ListRequest, LockBackend as _, backend::AcquireRequest};

use super::*;
use crate::support::{Relay, eventually, expect_granted, id, key, ttl_ms};

/// The latency lasts for longer than the TTL.
#[tokio::test(flavor = "multi_thread")]
async fn leases_waits_and_connections_survive_3_s_latency() {
    let server = RedisServer::start();
    let old = Relay::to(&server);
    let new = Relay::to(&server);
    let locker = connect_locker(old.url()).await;
    let guard = locker.lock("kept").keep_alive().await.unwrap();
    // Load the scripts, since the first use of each would take another round trip.
    locker.lock("a").await.unwrap().finish().await.unwrap();
    runtime().sleep(SECOND).await;

    let before = old.connections();
    old.delay(SECOND * 3 / 2);
    new.delay(SECOND * 3 / 2);

    let waiting = async {
        for key in ["a", "b", "c", "a", "b"] {
            drop(locker.lock(key).await.unwrap());
            runtime().sleep(SECOND * 2).await;
        }
    };
    let starting = async { drop(connect_locker(new.url()).await.lock("new").await.unwrap()) };
    // Both connections are probed once a second until their first slow response arrives.
    let probing = async {
        runtime().sleep(SECOND * 10).await;
        let probed = old.connections();
        runtime().sleep(locker.config().ttl().get() - SECOND * 5).await;
        probed
    };
    let ((), (), probed) = join3(waiting, starting, probing).await;

    assert!(guard.is_valid(), "{:?}", guard.loss());
    assert_eq!(old.connections(), probed, "probing must stop");
    assert!(probed <= before + 6, "{probed} after {before}");
    assert_eq!(
        server.calls("client|setname") + server.calls("client"),
        4,
        "a connection was replaced"
    );
}

/// Each grant needs a heartbeat, since its TTL is above 60 s. With one thread, the callers queue
/// for it in the order in which they are cancelled.
#[tokio::test]
async fn cancelled_callers_do_not_each_repeat_a_heartbeat() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let config = RedisBackend::builder(relay.url()).response_timeout(SECOND * 10);
    let backend = config.connect().await.unwrap();
    let acquire = |number: usize| {
        let backend = backend.clone();
        let request = AcquireRequest::new(key(&format!("k{number}")), id(), ttl_ms(90_000));
        tokio::spawn(async move { expect_granted(&backend, &request).await })
    };
    // Load the scripts, since the first use of each would take another round trip.
    try_join_all((100..112).map(acquire)).await.unwrap();

    relay.delay(SECOND);
    let callers: Vec<_> = (0..12).map(acquire).collect();
    let is_granted = |number| server.command(&["EXISTS", &format!("lh:{{k{number}}}")]).int() == 1;
    eventually("all keys are granted", async || (0..12).all(is_granted)).await;
    let clock = runtime();
    let start = clock.now();
    let before = server.calls("evalsha");

    // The grants arrive after a second, and the response to the first heartbeat two seconds later.
    clock.sleep(SECOND * 5 / 4).await;
    for caller in callers {
        caller.abort();
        clock.sleep(SECOND / 20).await;
    }
    clock.sleep(SECOND * 5 / 4).await;

    // One heartbeat per round trip, and the subscription's probe.
    let round_trips = clock.now().since(start).as_secs() / 2 + 1;
    let scripts = server.calls("evalsha") - before;
    assert!((1..=round_trips + 1).contains(&scripts), "{scripts} scripts");
}

/// Opening and checking the listing's connection takes three round trips, which is longer than the
/// pool waits.
#[tokio::test(flavor = "multi_thread")]
async fn list_succeeds_with_2_s_latency() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let backend = RedisBackend::connect(relay.url()).await.unwrap();
    let _guard = connect_locker(server.tcp_url()).await.lock("k").keep_alive().await.unwrap();

    relay.delay(SECOND);
    let page = backend.admin().unwrap().list(&ListRequest::new("").unwrap()).await.unwrap();
    assert_eq!(page.keys.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn try_acquire_fails_fast_and_lost_fires_on_time_in_a_partition() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let locker = connect_locker(relay.url()).await;
    let guard = locker.lock("kept").ttl(SECOND * 6).keep_alive().await.unwrap();

    relay.partition();
    let trying = async {
        for _ in 0..8 {
            let (result, took) = timed(locker.try_acquire("k")).await;
            assert_eq!(result.unwrap_err().kind(), ErrorKind::Unavailable);
            assert!(took < SECOND * 3 / 2, "{took:?}");
        }
    };
    let (_loss, reported_after) = join(timed(guard.lost()), trying).await.0;
    assert!(reported_after < SECOND * 13 / 2, "{reported_after:?}");

    eventually("the silent connection is replaced", async || relay.connections() > 2).await;
}
