//! Tests `QuorumBackend::all`, which holds a key on both an old and a new backend.

use std::sync::Arc;

use leasehold::{
    ErrorKind, Extension, LockBackend, Locker, Release, VirtualClock,
    backend::{AcquireRequest, TryAcquire},
    wrap::QuorumBackend,
};
use leasehold_memory::MemoryBackend;

use crate::support::{expect_granted, key, new_request, secs, ttl};

/// Returns the old backend, the new one, their combination, and the clock.
fn backends() -> (MemoryBackend, MemoryBackend, QuorumBackend, VirtualClock) {
    let (old, clock) = MemoryBackend::manual(1);
    let new = MemoryBackend::with_runtime(old.runtime().clone());
    let both = QuorumBackend::all([old.clone(), new.clone()]).unwrap();
    (old, new, both, clock)
}

fn request_on(backend: &MemoryBackend) -> AcquireRequest {
    AcquireRequest::new(key(), backend.runtime().lease_id(), ttl(secs(10)))
}

#[tokio::test]
async fn holder_on_either_backend_excludes_a_request_for_both() {
    let (old, new, both, _clock) = backends();

    for backend in [&old, &new] {
        let held = request_on(backend);
        let wanted = new_request(&both);
        let before = expect_granted(backend.try_acquire(&held).await).token;
        assert!(matches!(both.try_acquire(&wanted).await.unwrap(), TryAcquire::Held(_)));
        assert!(both.inspect(&key()).await.unwrap().is_locked());

        assert_eq!(backend.release(&key(), held.id()).await.unwrap(), Release::Released);
        assert!(!both.inspect(&key()).await.unwrap().is_locked(), "a vote was not released");

        let token = expect_granted(both.try_acquire(&wanted).await).token;
        assert!(token > before);
        for backend in [&old, &new] {
            assert!(matches!(
                backend.try_acquire(&request_on(backend)).await,
                Ok(TryAcquire::Held(_))
            ));
        }

        assert_eq!(both.release(&key(), wanted.id()).await.unwrap(), Release::Released);
        let after = request_on(&new);
        assert!(expect_granted(new.try_acquire(&after).await).token > token);
        new.release(&key(), after.id()).await.unwrap();
    }
}

#[tokio::test]
async fn waiter_holds_the_first_backend_and_queues_on_the_second() {
    let (old, new, both, clock) = backends();
    let both = Locker::new(both);
    let new_only = Locker::new(new);
    let holder = new_only.lock("k").ttl(secs(10)).keep_alive().await.unwrap();
    let wait = |locker: &Locker| {
        tokio::spawn(locker.lock("k").ttl(secs(10)).keep_alive().wait(secs(600)).acquire())
    };

    let (first, second) = {
        let first = wait(&both);
        clock.advance(secs(60)).await;
        (first, wait(&new_only))
    };
    clock.settle().await;
    assert!(matches!(old.try_acquire(&request_on(&old)).await, Ok(TryAcquire::Held(_))));

    holder.release().await.unwrap();
    clock.settle().await;
    let guard = first.await.unwrap().unwrap();
    assert!(!second.is_finished(), "the second waiter overtook the first");

    clock.advance(secs(60)).await;
    assert!(guard.is_valid());

    guard.release().await.unwrap().or_lost().unwrap();
    assert!(second.await.unwrap().unwrap().is_valid());
}

#[tokio::test]
async fn partly_revoked_lease_does_not_block_its_own_locker() {
    let (old, _new, both, _clock) = backends();
    let locker = Locker::new(both);
    let guard = locker.acquire("k").await.unwrap();

    old.admin().unwrap().revoke(&key()).await.unwrap();
    assert_eq!(guard.extend(secs(60)).await.unwrap(), Extension::Lost);
    assert_eq!(guard.release().await.unwrap(), Release::NotHeld);

    assert!(locker.try_acquire("k").await.unwrap().is_some());
}

#[test]
fn all_rejects_too_few_or_too_many_backends() {
    let nodes = |count| (0..count).map(|_| Arc::new(MemoryBackend::new()));
    for count in [0, 1, 10] {
        let error = QuorumBackend::all(nodes(count)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    }
}
