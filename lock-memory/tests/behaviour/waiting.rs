//! Waiting in the queue, on virtual time.

use crate::support::*;
use leasehold::{
    Clock, ContentionReason, ErrorKind, Extension, Limit, LockBackend, Mode, Result, Timestamp,
    VirtualClock,
    backend::{Acquire, AcquireRequest, TryAcquire},
};
use leasehold_memory::MemoryBackend;
use tokio::task::JoinHandle;

fn waiting(
    backend: &MemoryBackend,
    request: AcquireRequest,
    deadline: Timestamp,
) -> JoinHandle<Result<Acquire>> {
    let backend = backend.clone();
    tokio::spawn(async move { backend.acquire(&request, deadline).await })
}

/// The outcome of a task that must have it by now.
async fn outcome_of(clock: &VirtualClock, task: JoinHandle<Result<Acquire>>) -> Result<Acquire> {
    clock.settle().await;
    assert!(task.is_finished(), "it still waits at {}", clock.now());
    task.await.unwrap()
}

async fn held_by_1() -> (MemoryBackend, VirtualClock) {
    let (backend, clock) = MemoryBackend::manual(1);
    granted(&backend.try_acquire(&by(1)).await.unwrap());
    (backend, clock)
}

#[tokio::test]
async fn a_waiter_leaves_at_its_deadline_and_holds_nothing() {
    let (backend, clock) = held_by_1().await;
    let second = waiting(&backend, by(2), at(3));
    clock.advance(secs(3)).await;
    assert_eq!(clock.now(), at(3));
    let Acquire::TimedOut(held) = outcome_of(&clock, second).await.unwrap() else {
        panic!("granted");
    };
    assert_eq!(held.reason, ContentionReason::Lease);
    assert_eq!(held.retry_after, Some(secs(7)));
    assert_eq!(held.holders, [by(1).holder().clone()]);
    assert!(backend.inspect(&key("k")).await.unwrap().waiters.is_empty());
    let again = backend.try_acquire(&by(2)).await.unwrap_err();
    assert_eq!(again.kind(), ErrorKind::IdReused);
    assert_eq!(clock.timers(), 0);
}

#[tokio::test]
async fn a_lease_extended_is_handed_on_at_its_new_end() {
    let (backend, clock) = held_by_1().await;
    let second = waiting(&backend, by(2), at(60));
    clock.advance(secs(6)).await;
    assert_eq!(backend.extend(&key("k"), id(1), ttl(10)).await.unwrap(), Extension::Extended);
    clock.advance(secs(20)).await;
    assert_eq!(acquired(&outcome_of(&clock, second).await.unwrap()).since, at(16));
}

#[tokio::test]
async fn a_waiter_behind_one_that_nobody_polls_is_served_once_that_one_is_late() {
    let (backend, clock) = held_by_1().await;
    let forgotten_request = by(2);
    let mut forgotten = backend.acquire(&forgotten_request, at(3));
    assert!(futures::poll!(&mut forgotten).is_pending());
    let third = waiting(&backend, by(3), at(60));
    clock.advance(secs(10)).await;
    assert_eq!(acquired(&outcome_of(&clock, third).await.unwrap()).since, at(10));
    let late = forgotten.await.unwrap();
    assert!(matches!(late, Acquire::TimedOut(_)));
}

#[tokio::test]
async fn a_waiter_that_gives_up_wakes_the_one_that_gets_its_lease() {
    let (backend, clock) = held_by_1().await;
    let request = by(2);
    let mut second = backend.acquire(&request, at(60));
    assert!(futures::poll!(&mut second).is_pending());
    let third = waiting(&backend, by(3), at(60));
    clock.settle().await;
    backend.release(&key("k"), id(1)).await.unwrap();
    drop(second);
    acquired(&outcome_of(&clock, third).await.unwrap());
}

#[tokio::test]
async fn a_call_refused_for_its_terms_takes_nothing_from_who_waits_under_its_id() {
    let (backend, _clock) = held_by_1().await;
    let request = by(2);
    let mut second = backend.acquire(&request, at(60));
    assert!(futures::poll!(&mut second).is_pending());
    let reader = by(2).with_mode(Mode::Shared { limit: Limit::UNLIMITED }, 1).unwrap();
    let refused = backend.acquire(&reader, at(60)).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::IdReused);
    drop(second);
    backend.release(&key("k"), id(1)).await.unwrap();
    assert!(!backend.inspect(&key("k")).await.unwrap().is_locked(), "nobody waits any more");
}

#[tokio::test]
async fn an_acquire_sent_twice_is_answered_twice_with_one_grant() {
    let (backend, clock) = held_by_1().await;
    let first = waiting(&backend, by(2), at(60));
    let again = waiting(&backend, by(2), at(60));
    clock.settle().await;
    assert_eq!(backend.inspect(&key("k")).await.unwrap().waiters.len(), 1);
    backend.release(&key("k"), id(1)).await.unwrap();
    let first = acquired(&outcome_of(&clock, first).await.unwrap());
    assert_eq!(first, acquired(&outcome_of(&clock, again).await.unwrap()));
}

#[tokio::test]
async fn one_that_never_comes_back_holds_up_those_it_would_not_block_only_to_its_deadline() {
    let (backend, clock) = MemoryBackend::manual(1);
    granted(&backend.try_acquire(&reader(1)).await.unwrap());
    let writer = by(2);
    let mut stuck = std::pin::pin!(backend.acquire(&writer, at(3)));
    assert!(futures::poll!(stuck.as_mut()).is_pending());
    let behind = waiting(&backend, reader(3), at(60));
    clock.advance(secs(4)).await;
    let grant = acquired(&outcome_of(&clock, behind).await.unwrap());
    assert!(grant.since < at(4), "{}", grant.since);
}

#[tokio::test]
async fn several_keys_are_granted_once_all_are_free() {
    let (backend, clock) = held_by_1().await;
    let both = AcquireRequest::for_keys([key("k"), key("l")], id(2), ttl(10)).unwrap();
    assert!(matches!(backend.try_acquire(&both).await.unwrap(), TryAcquire::Held(_)));
    assert!(!backend.inspect(&key("l")).await.unwrap().is_locked());
    let task = waiting(&backend, both, at(60));
    clock.advance(secs(11)).await;
    let grant = acquired(&outcome_of(&clock, task).await.unwrap());
    for name in ["k", "l"] {
        let state = backend.inspect(&key(name)).await.unwrap();
        assert_eq!(state.leases[0].token, grant.token);
    }
}
