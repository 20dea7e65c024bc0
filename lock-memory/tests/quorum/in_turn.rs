//! Old keys and new ones, held together.

use std::sync::Arc;

use leasehold::{
    ErrorKind, Extension, LockBackend, Locker, Release, VirtualClock,
    backend::{AcquireRequest, TryAcquire},
    wrap::QuorumBackend,
};
use leasehold_memory::MemoryBackend;

use crate::support::{granted, key, request, secs, ttl};

/// The old keys, the new ones, and both together.
fn moving() -> (MemoryBackend, MemoryBackend, QuorumBackend, VirtualClock) {
    let (old, clock) = MemoryBackend::manual(1);
    let new = MemoryBackend::with_runtime(old.runtime().clone());
    let both = QuorumBackend::all([old.clone(), new.clone()]).unwrap();
    (old, new, both, clock)
}

fn lease(backend: &MemoryBackend) -> AcquireRequest {
    AcquireRequest::new(key(), backend.runtime().lease_id(), ttl(secs(10)))
}

#[tokio::test]
async fn a_holder_of_one_key_keeps_out_a_request_for_both() {
    let (old, new, both, _clock) = moving();
    for backend in [&old, &new] {
        let (held, wanted) = (lease(backend), request(&both));
        let before = granted(backend.try_acquire(&held).await).token;
        assert!(matches!(both.try_acquire(&wanted).await.unwrap(), TryAcquire::Held(_)));
        assert!(both.inspect(&key()).await.unwrap().is_locked());
        assert_eq!(backend.release(&key(), held.id()).await.unwrap(), Release::Released);
        assert!(!both.inspect(&key()).await.unwrap().is_locked(), "a vote stayed");

        let token = granted(both.try_acquire(&wanted).await).token;
        assert!(token > before);
        for backend in [&old, &new] {
            assert!(matches!(backend.try_acquire(&lease(backend)).await, Ok(TryAcquire::Held(_))));
        }
        assert_eq!(both.release(&key(), wanted.id()).await.unwrap(), Release::Released);
        let after = lease(&new);
        assert!(granted(new.try_acquire(&after).await).token > token);
        new.release(&key(), after.id()).await.unwrap();
    }
}

#[tokio::test]
async fn a_waiter_for_both_keys_keeps_the_first_and_has_a_place_for_the_second() {
    let (old, new, both, clock) = moving();
    let (both, newer) = (Locker::new(both), Locker::new(new));
    let holder = newer.lock("k").ttl(secs(10)).keep_alive().await.unwrap();
    let wait = |locker: &Locker| {
        tokio::spawn(locker.lock("k").ttl(secs(10)).keep_alive().wait(secs(600)).acquire())
    };
    let (first, second) = {
        let first = wait(&both);
        clock.advance(secs(60)).await;
        (first, wait(&newer))
    };
    clock.settle().await;
    assert!(matches!(old.try_acquire(&lease(&old)).await, Ok(TryAcquire::Held(_))));
    holder.release().await.unwrap();
    clock.settle().await;
    let guard = first.await.unwrap().unwrap();
    assert!(!second.is_finished(), "it was passed");
    clock.advance(secs(60)).await;
    assert!(guard.is_valid());
    guard.release().await.unwrap().or_lost().unwrap();
    assert!(second.await.unwrap().unwrap().is_valid());
}

#[tokio::test]
async fn what_is_left_of_a_lost_lease_is_not_in_the_way_of_its_locker() {
    let (old, _new, both, _clock) = moving();
    let locker = Locker::new(both);
    let guard = locker.acquire("k").await.unwrap();
    old.admin().unwrap().revoke(&key()).await.unwrap();
    assert_eq!(guard.extend(secs(60)).await.unwrap(), Extension::Lost);
    assert_eq!(guard.release().await.unwrap(), Release::NotHeld);
    assert!(locker.try_acquire("k").await.unwrap().is_some());
}

#[test]
fn one_kind_of_keys_is_held_without_a_wrapper() {
    let nodes = |count| (0..count).map(|_| Arc::new(MemoryBackend::new()));
    for count in [0, 1, 10] {
        let error = QuorumBackend::all(nodes(count)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    }
}
