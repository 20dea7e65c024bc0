//! Tests the details of contention errors: the blocking key, its holder, and the hints that the
//! caller may be blocking itself.

use std::sync::atomic::Ordering;

use leasehold::{
    Clock as _, Error, ErrorKind, Holder, LeaseId, Limit, LockBackend as _, Locker, Mode, Result,
    Ttl, VirtualClock,
    backend::{AcquireRequest, TryAcquire},
    runtime::OsEntropy,
};
use leasehold_memory::MemoryBackend;

use crate::support::{FaultyBackend, key, manual_locker, ms, secs, spawn};

/// A request from Bob, a process on another host.
fn request_from_bob(name: &str, mode: Mode) -> AcquireRequest {
    let holder = Holder::new("bob").unwrap().with_host("elsewhere").unwrap().with_pid(7);
    let id = LeaseId::random(&OsEntropy);
    let ttl = Ttl::new(secs(30)).unwrap();
    let request = AcquireRequest::new(key(name), id, ttl).with_holder(holder);
    request.with_mode(mode, 1).unwrap()
}

async fn acquire_as_bob(backend: &MemoryBackend, name: &str, mode: Mode) -> LeaseId {
    let request = request_from_bob(name, mode);
    let outcome = backend.try_acquire(&request).await.unwrap();
    assert!(matches!(outcome, TryAcquire::Granted(_)));
    request.id()
}

fn locker_and_backend() -> (Locker, MemoryBackend, VirtualClock) {
    let (memory, clock) = MemoryBackend::manual(1);
    (Locker::new(memory.clone()), memory, clock)
}

/// Returns the errors of `request` without waiting (`false`) and with waiting (`true`).
async fn expect_errors<T>(
    request: impl AsyncFn(bool) -> Result<T>,
    clock: &VirtualClock,
) -> [Error; 2] {
    let at_once = request(false).await.err().unwrap();
    let (waited, ()) = tokio::join!(request(true), clock.advance(secs(2)));
    [at_once, waited.err().unwrap()]
}

#[tokio::test]
async fn lock_all_error_names_the_blocking_key_and_holder() {
    let (locker, backend, clock) = locker_and_backend();
    for name in ["a", "b", "c"] {
        let id = acquire_as_bob(&backend, name, Mode::Exclusive).await;
        let lock_all = async |waits| {
            let request = locker.lock_all(["c", "a", "b"]);
            request.wait(if waits { secs(1) } else { ms(0) }).await
        };

        for error in expect_errors(lock_all, &clock).await {
            assert_eq!(error.key().unwrap().as_str(), name);
            assert_eq!(error.held().unwrap().holders[0].label(), Some("bob"));
            assert!(error.retry_after().is_some() && error.is_contended(), "{error}");
        }

        let _released = backend.release(&key(name), id).await.unwrap();
    }
}

#[tokio::test]
async fn lock_all_error_ignores_compatible_readers() {
    let (locker, backend, _clock) = locker_and_backend();
    acquire_as_bob(&backend, "a", Mode::READ).await;
    acquire_as_bob(&backend, "b", Mode::Exclusive).await;

    let error = locker.lock_all(["a", "b"]).mode(Mode::READ).fail_fast().await.unwrap_err();
    assert_eq!(error.key().unwrap().as_str(), "b");
}

#[tokio::test]
async fn lock_all_error_names_a_key_blocked_by_a_waiter() {
    let (locker, backend, clock) = locker_and_backend();
    acquire_as_bob(&backend, "a", Mode::READ).await;
    acquire_as_bob(&backend, "b", Mode::READ).await;
    acquire_as_bob(&backend, "c", Mode::READ).await;
    let request = request_from_bob("b", Mode::Exclusive);
    let deadline = clock.now() + secs(9);
    let waiting = spawn(async move { backend.acquire(&request, deadline).await });
    clock.settle().await;

    let error = locker.lock_all(["a", "b", "c"]).mode(Mode::READ).fail_fast().await.unwrap_err();
    assert_eq!(error.key().unwrap().as_str(), "b");
    waiting.abort();
}

#[tokio::test]
async fn lock_all_error_names_the_key_without_reading_its_queue() {
    let permit = Mode::Shared { limit: Limit::new(1).unwrap() };
    for (held, requested) in [
        (Mode::Exclusive, Mode::Exclusive),
        (Mode::READ, Mode::Exclusive),
        (Mode::READ, Mode::READ),
        (permit, permit),
    ] {
        let (locker, faults, clock) = manual_locker();
        let _holder = locker.lock("b").mode(held).label("bob").await.unwrap();
        let _waiter = spawn(locker.lock("b"));
        clock.settle().await;

        let request = || locker.lock_all(["a", "b", "c"]).mode(requested);
        let waits = async |waits| request().wait(if waits { secs(1) } else { ms(0) }).await;
        for error in expect_errors(waits, &clock).await {
            assert_eq!(error.key().unwrap().as_str(), "b");
            assert_eq!(error.held().unwrap().holders[0].label(), Some("bob"));
        }
        assert_eq!(faults.inspections.load(Ordering::SeqCst), 0, "{held:?}, {requested:?}");
    }
}

#[tokio::test]
async fn sequential_lock_all_error_names_the_blocking_key() {
    let (locker, faults, _clock) = manual_locker();
    faults.single_key_only.store(true, Ordering::SeqCst);
    let _other = locker.acquire("b").await.unwrap();

    let error = locker.lock_all(["a", "b", "c"]).fail_fast().await.unwrap_err();
    assert_eq!(error.key().unwrap().as_str(), "b");
}

#[tokio::test]
async fn lock_all_error_names_the_key_with_a_limit_mismatch() {
    let (locker, backend, _clock) = locker_and_backend();
    let limit = |limit| Mode::Shared { limit: Limit::new(limit).unwrap() };
    acquire_as_bob(&backend, "a", limit(2)).await;
    acquire_as_bob(&backend, "b", limit(3)).await;

    let request = locker.lock_all(["a", "b", "c"]).mode(limit(2));
    for error in [request.clone().fail_fast().await.err(), request.try_acquire().await.err()] {
        let error = error.unwrap();
        assert_eq!((error.kind(), error.key().unwrap().as_str()), (ErrorKind::LimitMismatch, "b"));
    }
}

fn suggests_reentrant(error: &Error) -> bool {
    error.to_string().contains("Locker::reentrant")
}

fn mentions_earlier_process(error: &Error) -> bool {
    error.to_string().contains("earlier process")
}

#[tokio::test]
async fn error_suggests_reentrant_only_if_this_process_is_the_holder() {
    let (locker, backend, clock) = locker_and_backend();
    let guard = locker.acquire("k").await.unwrap();
    let acquire = async |waits| locker.lock("k").wait(if waits { secs(1) } else { ms(0) }).await;

    for error in expect_errors(acquire, &clock).await {
        assert!(
            suggests_reentrant(&error) && error.to_string().contains("this very process"),
            "{error}"
        );
    }

    guard.release().await.unwrap();
    acquire_as_bob(&backend, "k", Mode::Exclusive).await;
    for error in expect_errors(acquire, &clock).await {
        assert!(!suggests_reentrant(&error) && !mentions_earlier_process(&error), "{error}");
    }
}

/// A restarted container has the same host name and PID as its predecessor.
#[tokio::test]
async fn error_mentions_an_earlier_process_with_the_same_pid() {
    let (memory, clock) = MemoryBackend::manual(1);
    let before = Locker::new(memory.clone());
    std::mem::forget(before.acquire("k").await.unwrap());

    let locker = Locker::new(memory);
    let acquire = async |waits| locker.lock("k").wait(if waits { secs(1) } else { ms(0) }).await;
    for error in expect_errors(acquire, &clock).await {
        assert!(mentions_earlier_process(&error), "{error}");
    }
}

/// A process requests a job that it has already run in this period.
#[tokio::test]
async fn error_mentions_min_hold_after_own_release() {
    let (locker, _, _clock) = manual_locker();
    let guard = locker.lock("job").min_hold(secs(20)).await.unwrap();
    guard.release().await.unwrap();

    let error = locker.lock("job").fail_fast().await.unwrap_err();
    assert!(error.to_string().contains("minimum hold"), "{error}");
}

/// Finding the blocking key is best effort. If that fails, the error lacks only the key.
#[tokio::test]
async fn lock_all_error_names_no_key_if_inspect_hangs() {
    let (memory, clock) = MemoryBackend::manual(1);
    let backend = FaultyBackend::new(memory.clone());
    backend.faults.inspect_hangs.store(true, Ordering::SeqCst);
    let locker = Locker::new(backend);
    acquire_as_bob(&memory, "b", Mode::Exclusive).await;

    let request = locker.lock_all(["a", "b"]).fail_fast();
    let (error, ()) = tokio::join!(request, clock.advance(secs(2)));
    let error = error.unwrap_err();
    assert!(error.is_contended() && error.key().is_none(), "{error}");
    assert_eq!(error.held().unwrap().holders[0].label(), Some("bob"));
}
