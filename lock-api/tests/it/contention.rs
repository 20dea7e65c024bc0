//! What an error says of who was in the way: on which key, and whether that can be the caller
//! itself.

use std::sync::atomic::Ordering;

use leasehold::{
    Clock as _, Error, ErrorKind, Holder, LeaseId, Limit, LockBackend as _, Locker, Mode, Result,
    Ttl, VirtualClock,
    backend::{AcquireRequest, TryAcquire},
    runtime::OsEntropy,
};
use leasehold_memory::MemoryBackend;

use crate::support::{Faulty, key, manual, ms, secs, spawn};

/// What somebody on another machine asks of the same backend.
fn of_bob(name: &str, mode: Mode) -> AcquireRequest {
    let holder = Holder::new("bob").unwrap().with_host("elsewhere").unwrap().with_pid(7);
    let (id, ttl) = (LeaseId::random(&OsEntropy), Ttl::new(secs(30)).unwrap());
    let request = AcquireRequest::new(key(name), id, ttl).with_holder(holder);
    request.with_mode(mode, 1).unwrap()
}

async fn bob_takes(backend: &MemoryBackend, name: &str, mode: Mode) -> LeaseId {
    let request = of_bob(name, mode);
    let taken = backend.try_acquire(&request).await.unwrap();
    assert!(matches!(taken, TryAcquire::Granted(_)));
    request.id()
}

fn shared() -> (Locker, MemoryBackend, VirtualClock) {
    let (memory, clock) = MemoryBackend::manual(1);
    (Locker::new(memory.clone()), memory, clock)
}

/// What the caller reads who does not wait, and who does.
async fn errors<T>(request: impl AsyncFn(bool) -> Result<T>, clock: &VirtualClock) -> [Error; 2] {
    let at_once = request(false).await.err().unwrap();
    let (waited, ()) = tokio::join!(request(true), clock.advance(secs(2)));
    [at_once, waited.err().unwrap()]
}

#[tokio::test]
async fn of_several_keys_the_one_in_the_way_is_named_with_its_holder() {
    let (locker, backend, clock) = shared();
    for name in ["a", "b", "c"] {
        let id = bob_takes(&backend, name, Mode::Exclusive).await;
        let all = async |waits| {
            let request = locker.lock_all(["c", "a", "b"]);
            request.wait(if waits { secs(1) } else { ms(0) }).await
        };
        for error in errors(all, &clock).await {
            assert_eq!(error.key().unwrap().as_str(), name);
            assert_eq!(error.held().unwrap().holders[0].label(), Some("bob"));
            assert!(error.retry_after().is_some() && error.is_contended(), "{error}");
        }
        let _released = backend.release(&key(name), id).await.unwrap();
    }
}

#[tokio::test]
async fn a_reader_in_a_readers_way_is_not_named() {
    let (locker, backend, _clock) = shared();
    bob_takes(&backend, "a", Mode::READ).await;
    bob_takes(&backend, "b", Mode::Exclusive).await;
    let both = locker.lock_all(["a", "b"]).mode(Mode::READ).fail_fast().await.unwrap_err();
    assert_eq!(both.key().unwrap().as_str(), "b");
}

#[tokio::test]
async fn a_waiter_is_reported_as_in_the_way_too() {
    let (locker, backend, clock) = shared();
    bob_takes(&backend, "b", Mode::READ).await;
    let (request, deadline) = (of_bob("b", Mode::Exclusive), clock.now() + secs(9));
    let waiting = spawn(async move { backend.acquire(&request, deadline).await });
    clock.settle().await;
    let both = locker.lock_all(["a", "b"]).mode(Mode::READ).fail_fast().await.unwrap_err();
    assert_eq!(both.key().unwrap().as_str(), "b");
    waiting.abort();
}

#[tokio::test]
async fn keys_that_are_taken_one_by_one_are_named_too() {
    let (locker, faults, _clock) = manual();
    faults.one_key.store(true, Ordering::SeqCst);
    let _other = locker.acquire("b").await.unwrap();
    let all = locker.lock_all(["a", "b", "c"]).fail_fast().await.unwrap_err();
    assert_eq!(all.key().unwrap().as_str(), "b");
}

#[tokio::test]
async fn the_key_with_another_limit_is_named() {
    let (locker, backend, _clock) = shared();
    let limit = |limit| Mode::Shared { limit: Limit::new(limit).unwrap() };
    bob_takes(&backend, "a", limit(2)).await;
    bob_takes(&backend, "b", limit(3)).await;
    let all = locker.lock_all(["a", "b", "c"]).mode(limit(2));
    for error in [all.clone().fail_fast().await.err(), all.try_acquire().await.err()] {
        let error = error.unwrap();
        assert_eq!((error.kind(), error.key().unwrap().as_str()), (ErrorKind::LimitMismatch, "b"));
    }
}

fn advises_a_scope(error: &Error) -> bool {
    error.to_string().contains("Locker::reentrant")
}

fn names_an_earlier_process(error: &Error) -> bool {
    error.to_string().contains("earlier process")
}

#[tokio::test]
async fn a_scope_is_advised_only_where_this_process_holds_the_key() {
    let (locker, backend, clock) = shared();
    let guard = locker.acquire("k").await.unwrap();
    let asking = async |waits| locker.lock("k").wait(if waits { secs(1) } else { ms(0) }).await;
    for error in errors(asking, &clock).await {
        assert!(
            advises_a_scope(&error) && error.to_string().contains("this very process"),
            "{error}"
        );
    }
    guard.release().await.unwrap();
    bob_takes(&backend, "k", Mode::Exclusive).await;
    for error in errors(asking, &clock).await {
        assert!(!advises_a_scope(&error) && !names_an_earlier_process(&error), "{error}");
    }
}

/// A container that was killed and started again has the host and the process id of the one before.
#[tokio::test]
async fn an_earlier_process_with_the_same_id_is_named_as_a_possibility() {
    let (memory, clock) = MemoryBackend::manual(1);
    let before = Locker::new(memory.clone());
    std::mem::forget(before.acquire("k").await.unwrap());
    let locker = Locker::new(memory);
    let asking = async |waits| locker.lock("k").wait(if waits { secs(1) } else { ms(0) }).await;
    for error in errors(asking, &clock).await {
        assert!(names_an_earlier_process(&error), "{error}");
    }
}

/// A job that is done for this minute, asked for by the process that did it.
#[tokio::test]
async fn a_minimum_hold_after_the_release_is_named_as_a_possibility() {
    let (locker, _, _clock) = manual();
    let done = locker.lock("job").min_hold(secs(20)).await.unwrap();
    done.release().await.unwrap();
    let again = locker.lock("job").fail_fast().await.unwrap_err();
    assert!(again.to_string().contains("minimum hold"), "{again}");
}

/// The search for the key is a courtesy: it can fail, and the error is the same but for the key.
#[tokio::test]
async fn no_key_is_blamed_if_the_keys_can_not_be_read() {
    let (memory, clock) = MemoryBackend::manual(1);
    let blind = Faulty::new(memory.clone());
    blind.faults.blind.store(true, Ordering::SeqCst);
    let locker = Locker::typed(blind);
    bob_takes(&memory, "b", Mode::Exclusive).await;
    let all = locker.lock_all(["a", "b"]).fail_fast();
    let (error, ()) = tokio::join!(all, clock.advance(secs(2)));
    let error = error.unwrap_err();
    assert!(error.is_contended() && error.key().is_none(), "{error}");
    assert_eq!(error.held().unwrap().holders[0].label(), Some("bob"));
}
