//! A request is a future: it can be used wherever one is wanted.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{Config, GuardSet, InScope, LockKey, LockRequest, Locker, Result};
use leasehold_memory::MemoryBackend;
use tracing::Instrument as _;

const SECOND: Duration = Duration::from_secs(1);

fn locker() -> Locker {
    Locker::new(MemoryBackend::new())
}

/// Requests in signatures, without a word on the backend.
fn patient(request: LockRequest) -> LockRequest {
    request.wait(SECOND * 20).keep_alive()
}

fn scoped(request: LockRequest<dyn leasehold::LockBackend, InScope>) -> bool {
    drop(request);
    true
}

#[tokio::test]
async fn a_request_can_be_spawned_joined_and_traced() {
    let locker = locker();
    let guard = tokio::spawn(locker.lock("a")).await.unwrap().unwrap();
    assert!(tokio::spawn(locker.lock("a").fail_fast()).await.unwrap().unwrap_err().is_contended());
    let traced = locker.lock("b").instrument(tracing::info_span!("report"));
    let (b, c) = futures::join!(traced, patient(locker.lock("c")));
    assert!(b.unwrap().is_valid() && c.unwrap().is_valid());
    let several: Vec<Result<_>> = join_all(["d", "e"].map(|key| locker.lock(key))).await;
    assert!(several.iter().all(Result::is_ok));
    assert!(scoped(locker.reentrant().lock("a")));
    drop(guard);
}

#[tokio::test]
async fn requests_for_several_keys_and_in_a_scope_can_be_spawned() {
    let locker = locker();
    let all: LockRequest<_, Vec<LockKey>> = locker.lock_all(["a", "b"]);
    let set: GuardSet = tokio::spawn(all).await.unwrap().unwrap();
    set.release().await.unwrap();
    let scope = locker.reentrant();
    let outer = tokio::spawn(scope.lock("a")).await.unwrap().unwrap();
    assert_eq!(tokio::spawn(scope.lock("a")).await.unwrap().unwrap().token(), outer.token());
    drop(outer);
    assert!(tokio::spawn(scope.lock_all(["a", "b"])).await.unwrap().unwrap().is_valid());
}

/// Methods that only make a request borrow nothing but the key.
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

/// The second poll goes on with what the first one sent, and a clone begins again.
#[tokio::test]
async fn a_request_that_is_polled_is_sent_once() {
    let locker = locker();
    let held = locker.acquire("a").await.unwrap();
    let mut waiting = locker.lock("a").label("first");
    for _ in 0..3 {
        assert!(futures::poll!(&mut waiting).is_pending());
    }
    let other = waiting.clone().fail_fast().await.unwrap_err();
    assert!(other.is_contended());
    assert_eq!(locker.inspect("a").await.unwrap().waiters.len(), 1);
    held.release().await.unwrap();
    assert!(waiting.await.unwrap().is_valid());
}

#[tokio::test]
async fn times_of_the_configuration_fit_into_requests_and_other_configurations() {
    let locker = locker();
    let ttl = locker.config().ttl();
    let max_ttl = locker.config().max_ttl().into();
    let longer = Config::builder().ttl(ttl.into()).max_ttl(max_ttl).build().unwrap();
    assert_eq!(&longer, locker.config());
    let guard = locker.lock("a").ttl(ttl.into()).await.unwrap();
    assert!(guard.remaining() <= Duration::from(ttl));
    guard.extend(ttl.into()).await.unwrap().or_lost().unwrap();
    assert!(locker.election("b").ttl(ttl.into()).try_campaign().await.unwrap().is_some());
}

#[tokio::test]
async fn work_runs_under_a_key_that_its_caller_holds_in_a_scope() {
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
