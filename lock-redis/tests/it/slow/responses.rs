//! Answers that come late, or not at all.

use futures::future::{join, join3};
use leasehold::{ErrorKind, ListRequest, LockBackend as _};

use super::*;
use crate::support::{Relay, eventually};

/// That goes on for longer than a lease lasts.
#[tokio::test(flavor = "multi_thread")]
async fn of_3_s_cost_no_lease_no_wait_and_no_connection() {
    let server = RedisServer::start();
    let (old, new) = (Relay::to(&server), Relay::to(&server));
    let locker = connect_locker(old.url()).await;
    let guard = locker.lock("kept").keep_alive().await.unwrap();
    // The server now has the scripts. The first use of each would take another answer.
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
    // Each of its two connections is probed once a second until its first late answer has come.
    let probing = async {
        runtime().sleep(SECOND * 10).await;
        let probed = old.connections();
        runtime().sleep(locker.config().ttl().get() - SECOND * 5).await;
        probed
    };
    let ((), (), probed) = join3(waiting, starting, probing).await;
    assert!(guard.is_valid(), "{:?}", guard.loss());
    assert_eq!(old.connections(), probed, "probes go on");
    assert!(probed <= before + 6, "{probed} after {before}");
    assert_eq!(server.calls("client|setname") + server.calls("client"), 4, "one was replaced");
}

/// To make and check its connection takes three answers, and so longer than the pool waits.
#[tokio::test(flavor = "multi_thread")]
async fn of_2_s_cost_no_listing() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let backend = RedisBackend::connect(relay.url()).await.unwrap();
    let _guard = connect_locker(server.tcp_url()).await.lock("k").keep_alive().await.unwrap();
    relay.delay(SECOND);
    let page = backend.admin().unwrap().list(&ListRequest::new("").unwrap()).await.unwrap();
    assert_eq!(page.keys.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_answers_a_try_fails_soon_and_a_loss_is_told_on_time() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let locker = connect_locker(relay.url()).await;
    let guard = locker.lock("kept").ttl(SECOND * 6).keep_alive().await.unwrap();
    relay.partition();
    let trying = async {
        for _ in 0..8 {
            let (tried, took) = timed(locker.try_acquire("k")).await;
            assert_eq!(tried.unwrap_err().kind(), ErrorKind::Unavailable);
            assert!(took < SECOND * 3 / 2, "{took:?}");
        }
    };
    let (_loss, told) = join(timed(guard.lost()), trying).await.0;
    assert!(told < SECOND * 13 / 2, "{told:?}");
    eventually("the silent connection is replaced", async || relay.connections() > 2).await;
}
