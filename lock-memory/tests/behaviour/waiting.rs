//! Tests queued `acquire` calls on virtual time.

use crate::support::*;
use leasehold::{
    Clock, ContentionReason, ErrorKind, Extension, Limit, LockBackend, Mode, VirtualClock,
    backend::{Acquire, AcquireRequest, TryAcquire},
};
use leasehold_memory::MemoryBackend;

/// A backend on which id 1 holds `k` for 10 s.
async fn backend_with_holder() -> (MemoryBackend, VirtualClock) {
    let (backend, clock) = MemoryBackend::manual(1);
    expect_granted(&backend.try_acquire(&exclusive_request(1)).await.unwrap());
    (backend, clock)
}

#[tokio::test]
async fn waiter_times_out_at_its_deadline_and_leaves_the_queue() {
    let (backend, clock) = backend_with_holder().await;
    let second = spawn_acquire(&backend, exclusive_request(2), at(3));

    clock.advance(secs(3)).await;
    assert_eq!(clock.now(), at(3));
    let Acquire::TimedOut(held) = expect_finished(&clock, second).await.unwrap() else {
        panic!("granted");
    };
    assert_eq!(held.reason, ContentionReason::Lease);
    assert_eq!(held.retry_after, Some(secs(7)));
    assert_eq!(held.holders, [exclusive_request(1).holder().clone()]);
    assert!(backend.inspect(&key("k")).await.unwrap().waiters.is_empty());

    let again = backend.try_acquire(&exclusive_request(2)).await.unwrap_err();
    assert_eq!(again.kind(), ErrorKind::IdReused);
    assert_eq!(clock.timers(), 0);
}

#[tokio::test]
async fn extended_lease_is_handed_off_at_its_new_expiry() {
    let (backend, clock) = backend_with_holder().await;
    let second = spawn_acquire(&backend, exclusive_request(2), at(60));

    clock.advance(secs(6)).await;
    assert_eq!(backend.extend(&key("k"), id(1), ttl_secs(10)).await.unwrap(), Extension::Extended);

    clock.advance(secs(20)).await;
    assert_eq!(expect_acquired(&expect_finished(&clock, second).await.unwrap()).since, at(16));
}

#[tokio::test]
async fn unpolled_waiter_is_skipped_after_its_deadline() {
    let (backend, clock) = backend_with_holder().await;
    let unpolled_request = exclusive_request(2);
    let mut unpolled = backend.acquire(&unpolled_request, at(3));
    assert!(futures::poll!(&mut unpolled).is_pending());

    let third = spawn_acquire(&backend, exclusive_request(3), at(60));
    clock.advance(secs(10)).await;
    assert_eq!(expect_acquired(&expect_finished(&clock, third).await.unwrap()).since, at(10));

    let late = unpolled.await.unwrap();
    assert!(matches!(late, Acquire::TimedOut(_)));
}

#[tokio::test]
async fn cancelled_waiter_wakes_the_next_one() {
    let (backend, clock) = backend_with_holder().await;
    let request = exclusive_request(2);
    let mut second = backend.acquire(&request, at(60));
    assert!(futures::poll!(&mut second).is_pending());
    let third = spawn_acquire(&backend, exclusive_request(3), at(60));
    clock.settle().await;

    backend.release(&key("k"), id(1)).await.unwrap();
    drop(second);
    expect_acquired(&expect_finished(&clock, third).await.unwrap());
}

#[tokio::test]
async fn rejected_acquire_does_not_affect_the_waiter_with_its_id() {
    let (backend, _clock) = backend_with_holder().await;
    let request = exclusive_request(2);
    let mut second = backend.acquire(&request, at(60));
    assert!(futures::poll!(&mut second).is_pending());

    let reader =
        exclusive_request(2).with_mode(Mode::Shared { limit: Limit::UNLIMITED }, 1).unwrap();
    let error = backend.acquire(&reader, at(60)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::IdReused);

    drop(second);
    backend.release(&key("k"), id(1)).await.unwrap();
    assert!(
        !backend.inspect(&key("k")).await.unwrap().is_locked(),
        "the dropped waiter was granted"
    );
}

#[tokio::test]
async fn duplicate_acquires_share_one_grant() {
    let (backend, clock) = backend_with_holder().await;

    let first = spawn_acquire(&backend, exclusive_request(2), at(60));
    let again = spawn_acquire(&backend, exclusive_request(2), at(60));
    clock.settle().await;
    assert_eq!(backend.inspect(&key("k")).await.unwrap().waiters.len(), 1);

    backend.release(&key("k"), id(1)).await.unwrap();
    let first = expect_acquired(&expect_finished(&clock, first).await.unwrap());
    assert_eq!(first, expect_acquired(&expect_finished(&clock, again).await.unwrap()));
}

#[tokio::test]
async fn unpolled_writer_blocks_readers_only_until_its_deadline() {
    let (backend, clock) = MemoryBackend::manual(1);
    expect_granted(&backend.try_acquire(&read_request(1)).await.unwrap());
    let writer = exclusive_request(2);
    let mut stuck = std::pin::pin!(backend.acquire(&writer, at(3)));
    assert!(futures::poll!(stuck.as_mut()).is_pending());

    let behind = spawn_acquire(&backend, read_request(3), at(60));
    clock.advance(secs(4)).await;
    let grant = expect_acquired(&expect_finished(&clock, behind).await.unwrap());
    assert!(grant.since < at(4), "{}", grant.since);
}

#[tokio::test]
async fn multi_key_acquire_is_granted_once_all_keys_are_free() {
    let (backend, clock) = backend_with_holder().await;
    let both = AcquireRequest::for_keys([key("k"), key("l")], id(2), ttl_secs(10)).unwrap();

    assert!(matches!(backend.try_acquire(&both).await.unwrap(), TryAcquire::Held(_)));
    assert!(!backend.inspect(&key("l")).await.unwrap().is_locked());

    let task = spawn_acquire(&backend, both, at(60));
    clock.advance(secs(11)).await;
    let grant = expect_acquired(&expect_finished(&clock, task).await.unwrap());
    for name in ["k", "l"] {
        let state = backend.inspect(&key(name)).await.unwrap();
        assert_eq!(state.leases[0].token, grant.token);
    }
}
