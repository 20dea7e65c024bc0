//! Tests multi-key requests.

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
fn try_acquire_all_grants_all_keys_or_none() {
    let mut free = State::default();
    let mut taken = assert_script([(0, try_acquire(exclusive_request(1)), "granted 1")]);
    let before = (free.clone(), taken.clone());
    let both = exclusive_request(3);

    let held = try_acquire_all(at(1), &both, &mut [&mut free, &mut taken]).unwrap();
    assert!(matches!(held, TryAcquire::Held(_)));
    assert_eq!((&free, &taken), (&before.0, &before.1));

    // A grant that lost one of its keys is not granted again.
    let mut other = State::default();
    expect_granted(&try_acquire_all(at(1), &both, &mut [&mut free, &mut other]).unwrap());
    other.revoke(at(2));
    let repeated = try_acquire_all(at(2), &both, &mut [&mut free, &mut other]);
    assert_eq!(repeated, Err(Refusal::IdReused));
}

/// With this many keys, some share a shard of the backend's map.
#[tokio::test]
async fn request_with_max_keys_is_granted_with_one_token() {
    let (backend, _clock) = MemoryBackend::manual(1);
    let keys = (0..AcquireRequest::MAX_KEYS).map(|number| key(&format!("k-{number}")));
    let all = AcquireRequest::for_keys(keys, id(1), ttl_secs(10)).unwrap();

    let token = expect_granted(&backend.try_acquire(&all).await.unwrap()).token;
    assert_eq!(backend.keys(), AcquireRequest::MAX_KEYS);

    for key in all.keys() {
        let leases = backend.inspect(key).await.unwrap().leases;
        assert_eq!(leases.iter().map(|lease| lease.token).collect::<Vec<_>>(), [token]);
        assert_eq!(backend.release(key, id(1)).await.unwrap(), Release::Released);
    }
    assert_eq!(backend.keys(), AcquireRequest::MAX_KEYS);
}
