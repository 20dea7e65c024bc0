//! Tests requests with `min_hold` that are cancelled before their response arrives.

use std::{pin::pin, time::Duration};

use futures::future::join_all;
use leasehold::{Backoff, Config, ErrorKind, LockBackend, Locker, Timestamp};
use leasehold_memory::MemoryBackend;
use leasehold_redis::RedisBackend;
use leasehold_test_servers::{RedisServer, Relay};

use crate::support::{Database, LONG, SECOND, connect, expect_granted, request, wait_until};

const HOLD: Duration = Duration::from_secs(600);

fn locker(backend: impl LockBackend) -> Locker {
    let config = Config::builder().ttl(LONG * 2).op_timeout(LONG);
    Locker::with_config(backend, config.build().unwrap())
}

/// Drops the request when the server has granted it, and waits until its keys are free again.
async fn drop_when_granted(request: impl Future, keys: &[&str], observer: &Locker) {
    let is_granted = || async { observer.is_locked(keys[0]).await.unwrap() };
    tokio::select! {
        biased;
        () = wait_until("the request is granted", is_granted) => {}
        _ = request => panic!("the response for {keys:?} was not delayed"),
    }

    for key in keys {
        let is_free = || async { !observer.is_locked(*key).await.unwrap() };
        wait_until(&format!("`{key}` is free"), is_free).await;
    }
}

/// Responses to `delayed` must be slow, and those to `observer` fast.
async fn assert_cancellation_frees_keys(delayed: &Locker, observer: &Locker) {
    let requests = [
        ("try", delayed.lock("try")),
        ("wait", delayed.lock("wait").wait(LONG)),
        ("poll", delayed.lock("poll").wait(LONG).backoff(Backoff::default())),
        ("read", delayed.read("read").fail_fast()),
        ("permit", delayed.semaphore("permit", 2).permits(1).fail_fast()),
    ];
    let single = requests.map(|(key, request)| async move {
        drop_when_granted(request.min_hold(HOLD), &[key], observer).await;
    });
    let multi_key =
        drop_when_granted(delayed.lock_all(["a", "b"]).min_hold(HOLD), &["a", "b"], observer);
    tokio::join!(join_all(single), multi_key);

    // The hold does apply once the caller has received the grant.
    delayed.lock("received").min_hold(HOLD).await.unwrap().finish().await.unwrap();
    assert!(observer.is_locked("received").await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_min_hold_request_frees_key_on_postgres() {
    let database = Database::new();
    let relay = database.relay();
    let delayed = locker(connect(relay.url()).await);
    let observer = locker(connect(database.url()).await);

    relay.delay(SECOND);
    assert_cancellation_frees_keys(&delayed, &observer).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_min_hold_request_frees_key_on_redis() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let config = |url| RedisBackend::builder(url).without_quarantine().response_timeout(LONG);
    let delayed = locker(config(relay.url()).connect().await.unwrap());
    let observer = locker(config(server.url()).connect().await.unwrap());

    relay.delay(SECOND);
    assert_cancellation_frees_keys(&delayed, &observer).await;
}

/// The client is cut off before its grant arrives, for much longer than the lease's TTL and than a
/// request can be in transit.
#[cfg(feature = "__slow_tests")]
async fn assert_abandonment_outlasts_partition(
    relay: &Relay,
    backend: impl LockBackend,
    observer: &Locker,
) {
    let cut_off = Locker::new(backend);
    let lease = || async { observer.summary("k").await.unwrap().exclusive };
    cut_off.lock("warm").ttl(SECOND).min_hold(HOLD).await.unwrap().release().await.unwrap();

    relay.delay(SECOND / 2);
    tokio::select! {
        biased;
        () = wait_until("the request is granted", || async { lease().await.is_some() }) => {
            relay.partition();
        }
        _ = cut_off.lock("k").ttl(SECOND).min_hold(HOLD) => panic!("the response was not delayed"),
    }
    observer.runtime().sleep(SECOND * 20).await;
    assert!(lease().await.unwrap().released);

    relay.delay(Duration::ZERO);
    relay.heal();
    wait_until("the hold has ended", || async { lease().await.is_none() }).await;
}

#[cfg(feature = "__slow_tests")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_min_hold_ends_after_a_partition_on_postgres() {
    let database = Database::new();
    let relay = database.relay();
    let observer = locker(connect(database.url()).await);

    assert_abandonment_outlasts_partition(&relay, connect(relay.url()).await, &observer).await;
}

#[cfg(feature = "__slow_tests")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_min_hold_ends_after_a_partition_on_redis() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let connect = async |url| RedisBackend::builder(url).connect().await.unwrap();
    let observer = locker(connect(server.url()).await);

    assert_abandonment_outlasts_partition(&relay, connect(relay.url()).await, &observer).await;
}

/// The caller is not polled from its request until its grant has expired.
async fn assert_expired_grant_leaves_no_hold(locker: &Locker) {
    let requests = [("try", Duration::ZERO), ("wait", SECOND / 2)];
    for (key, wait) in requests {
        let request = locker.read(key).ttl(SECOND).min_hold(HOLD).wait(wait);
        let leases = || async { locker.inspect(key).await.unwrap().leases };
        let mut request = Box::pin(request);
        assert!(futures::poll!(&mut request).is_pending());
        let has_expired = || async { leases().await.first().is_some_and(|lease| lease.released) };
        wait_until("the grant expires", has_expired).await;

        assert_eq!(request.await.unwrap_err().kind(), ErrorKind::Unavailable, "{key}");
        wait_until("the hold has ended", || async { leases().await.is_empty() }).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_grant_leaves_no_min_hold_on_postgres() {
    let relay = Database::new().relay();
    let locker = locker(connect(relay.url()).await);

    relay.delay(SECOND / 20);
    assert_expired_grant_leaves_no_hold(&locker).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_grant_leaves_no_min_hold_on_redis() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let config = RedisBackend::builder(relay.url()).without_quarantine().response_timeout(LONG);
    let locker = locker(config.connect().await.unwrap());
    locker.read("warm").await.unwrap().finish().await.unwrap();

    relay.delay(SECOND / 20);
    assert_expired_grant_leaves_no_hold(&locker).await;
}

#[tokio::test]
async fn cancelled_min_hold_request_frees_key_in_memory() {
    let locker = locker(MemoryBackend::new());
    let first = locker.lock("k").await.unwrap();

    // In memory, only a waiter can be granted a lease before its future is polled.
    let mut waiting = Box::pin(locker.lock("k").wait(LONG).min_hold(HOLD));
    assert!(futures::poll!(&mut waiting).is_pending());
    first.finish().await.unwrap();
    assert!(locker.is_locked("k").await.unwrap());

    drop(waiting);
    assert!(!locker.is_locked("k").await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_retry_keeps_min_hold_of_received_grant() {
    let relay = Database::new().relay();
    let backend = connect(relay.url()).await;
    let held = request("k", LONG).with_min_hold(HOLD).unwrap();
    expect_granted(&backend, &held).await;

    relay.delay(SECOND / 4);
    assert!(futures::poll!(pin!(backend.try_acquire(&held))).is_pending());
    assert!(futures::poll!(pin!(backend.acquire(&held, Timestamp::MAX))).is_pending());
    backend.release(held.key(), held.id()).await.unwrap();

    assert!(backend.inspect(held.key()).await.unwrap().is_locked());
}
