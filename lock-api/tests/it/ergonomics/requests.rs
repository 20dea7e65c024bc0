//! Tests that a `LockRequest` can be used like any other future.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{Config, GuardSet, InScope, LockKey, LockRequest, Locker, Result};
use leasehold_memory::MemoryBackend;
use tracing::Instrument as _;

const SECOND: Duration = Duration::from_secs(1);

fn locker() -> Locker {
    Locker::new(MemoryBackend::new())
}

/// `LockRequest` can be named in a signature.
fn with_long_wait(request: LockRequest) -> LockRequest {
    request.wait(SECOND * 20).keep_alive()
}

fn accepts_scoped_request(request: LockRequest<InScope>) -> bool {
    drop(request);
    true
}

#[tokio::test]
async fn request_can_be_spawned_joined_and_instrumented() {
    let locker = locker();

    let guard = tokio::spawn(locker.lock("a")).await.unwrap().unwrap();
    assert!(tokio::spawn(locker.lock("a").fail_fast()).await.unwrap().unwrap_err().is_contended());

    let traced = locker.lock("b").instrument(tracing::info_span!("report"));
    let (b, c) = futures::join!(traced, with_long_wait(locker.lock("c")));
    assert!(b.unwrap().is_valid() && c.unwrap().is_valid());

    let results: Vec<Result<_>> = join_all(["d", "e"].map(|key| locker.lock(key))).await;
    assert!(results.iter().all(Result::is_ok));

    assert!(accepts_scoped_request(locker.reentrant().lock("a")));
    drop(guard);
}

#[tokio::test]
async fn lock_all_and_reentrant_requests_can_be_spawned() {
    let locker = locker();

    let all: LockRequest<Vec<LockKey>> = locker.lock_all(["a", "b"]);
    let set: GuardSet = tokio::spawn(all).await.unwrap().unwrap();
    set.release().await.unwrap();

    let scope = locker.reentrant();
    let outer = tokio::spawn(scope.lock("a")).await.unwrap().unwrap();
    assert_eq!(tokio::spawn(scope.lock("a")).await.unwrap().unwrap().token(), outer.token());
    drop(outer);
    assert!(tokio::spawn(scope.lock_all(["a", "b"])).await.unwrap().unwrap().is_valid());
}

/// These futures borrow nothing but the key.
#[tokio::test]
async fn every_acquire_can_be_spawned() {
    let locker = locker();
    drop(tokio::spawn(locker.acquire("a")).await.unwrap().unwrap());
    drop(tokio::spawn(locker.try_acquire(String::from("b"))).await.unwrap().unwrap());
    drop(tokio::spawn(locker.semaphore("c", 4).acquire()).await.unwrap().unwrap());
    drop(tokio::spawn(locker.semaphore("c", 4).try_acquire()).await.unwrap().unwrap());
    drop(tokio::spawn(locker.reentrant().acquire("d")).await.unwrap().unwrap());
    drop(tokio::spawn(locker.election("e").campaign()).await.unwrap().unwrap());
    drop(tokio::spawn(locker.election("f").try_campaign()).await.unwrap().unwrap());
}

/// Later polls continue the first request, whereas a clone starts a new one.
#[tokio::test]
async fn repeated_polls_send_a_request_once() {
    let locker = locker();
    let held = locker.acquire("a").await.unwrap();

    let mut waiting = locker.lock("a").label("first");
    for _ in 0..3 {
        assert!(futures::poll!(&mut waiting).is_pending());
    }

    let error = waiting.clone().fail_fast().await.unwrap_err();
    assert!(error.is_contended());
    assert_eq!(locker.inspect("a").await.unwrap().waiters.len(), 1);

    held.release().await.unwrap();
    assert!(waiting.await.unwrap().is_valid());
}

#[tokio::test]
async fn config_ttls_convert_into_builder_arguments() {
    let locker = locker();
    let ttl = locker.config().ttl();
    let max_ttl = locker.config().max_ttl().into();
    let rebuilt = Config::builder().ttl(ttl.into()).max_ttl(max_ttl).build().unwrap();
    assert_eq!(&rebuilt, locker.config());

    let guard = locker.lock("a").ttl(ttl.into()).await.unwrap();
    assert!(guard.remaining() <= Duration::from(ttl));
    guard.extend(ttl.into()).await.unwrap().or_lost().unwrap();
    assert!(locker.election("b").ttl(ttl.into()).try_campaign().await.unwrap().is_some());
}

#[tokio::test]
async fn reentrant_with_can_be_nested() {
    let scope = locker().reentrant();

    let nested = scope.with("a", async |outer| {
        let inner = scope.lock("a").wait(Duration::ZERO);
        inner.with(async |inner| inner.token() == outer.token()).await
    });
    assert!(nested.await.unwrap().unwrap());

    let both = scope.lock_all(["a", "b"]).with(async |set| set.tokens().count());
    assert_eq!(both.await.unwrap(), 2);
    assert!(!scope.locker().is_locked("a").await.unwrap());
}
