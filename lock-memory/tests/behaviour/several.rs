//! Several keys in one request.

use leasehold::{
    LockBackend, Release,
    backend::{AcquireRequest, TryAcquire},
};
use leasehold_memory::{
    MemoryBackend,
    state::{Refusal, State, try_acquire_all},
};

use crate::{script::*, support::*};

#[test]
fn several_keys_are_granted_all_or_none() {
    let mut free = State::default();
    let mut taken = script([(0, tries(by(1)), "granted 1")]);
    let (before, both) = ((free.clone(), taken.clone()), by(3));
    let held = try_acquire_all(at(1), &both, &mut [&mut free, &mut taken]).unwrap();
    assert!(matches!(held, TryAcquire::Held(_)));
    assert_eq!((&free, &taken), (&before.0, &before.1));

    // A grant that lost one of its keys is not granted again.
    let mut other = State::default();
    granted(&try_acquire_all(at(1), &both, &mut [&mut free, &mut other]).unwrap());
    other.revoke(at(2));
    let repeated = try_acquire_all(at(2), &both, &mut [&mut free, &mut other]);
    assert_eq!(repeated, Err(Refusal::IdReused));
}

/// Enough for some to be kept under one lock.
#[tokio::test]
async fn as_many_keys_as_a_request_can_have_are_taken_at_once() {
    let (backend, _clock) = MemoryBackend::manual(1);
    let keys = (0..AcquireRequest::MAX_KEYS).map(|number| key(&format!("k-{number}")));
    let all = AcquireRequest::for_keys(keys, id(1), ttl(10)).unwrap();
    let token = granted(&backend.try_acquire(&all).await.unwrap()).token;
    assert_eq!(backend.keys(), AcquireRequest::MAX_KEYS);
    for key in all.keys() {
        let leases = backend.inspect(key).await.unwrap().leases;
        assert_eq!(leases.iter().map(|lease| lease.token).collect::<Vec<_>>(), [token]);
        assert_eq!(backend.release(key, id(1)).await.unwrap(), Release::Released);
    }
    assert_eq!(backend.keys(), AcquireRequest::MAX_KEYS);
}
