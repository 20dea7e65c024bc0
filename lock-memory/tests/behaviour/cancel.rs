//! Tests that `acquire` can be cancelled after any poll.

use std::{
    future::Future,
    pin::{Pin, pin},
    task::{Context, Poll},
};

use futures::{FutureExt as _, task::noop_waker};
use leasehold::{
    KeyState, LockBackend, VirtualClock,
    backend::{AcquireRequest, TryAcquire},
};
use leasehold_memory::MemoryBackend;

use crate::support::*;

/// Returns the response to a call that does not wait, except for its one yield.
fn expect_ready<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let response = (0..2).find_map(|_| future.as_mut().now_or_never());
    response.unwrap_or_else(|| panic!("the future is pending"))
}

fn poll<F: Future + ?Sized>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(&noop_waker()))
}

fn key_state(backend: &MemoryBackend) -> KeyState {
    expect_ready(backend.inspect(&key("k"))).unwrap()
}

/// A change to the key between two polls of the victim, the waiter that will be dropped.
type Event = fn(&MemoryBackend, &VirtualClock);

const EVENTS: [Event; 6] = [
    |_, clock| clock.jump_to(at(1)),
    |backend, _| {
        let _extended = expect_ready(backend.extend(&key("k"), id(1), ttl_secs(20))).unwrap();
    },
    // The release shortens the lease to its minimum hold, which ends at 4 s.
    |backend, _| {
        expect_ready(backend.release(&key("k"), id(1))).unwrap();
    },
    // The lease expires, so the first waiter is granted on its next poll.
    |_, clock| clock.jump_to(at(4)),
    // Another request advances the queue, which grants the victim without polling it.
    |backend, _| {
        let newcomer = expect_ready(backend.acquire(&exclusive_request(9), at(0))).unwrap();
        assert!(matches!(newcomer, leasehold::backend::Acquire::TimedOut(_)));
    },
    |_, clock| clock.jump_to(at(5)),
];

/// Runs the events, and polls the victim and the waiter behind it before each. Drops the victim
/// after `polls` polls, and asserts that it leaves no state. Returns whether it completed first.
fn assert_clean_drop_after(polls: usize, victim: &AcquireRequest) -> bool {
    let (backend, clock) = MemoryBackend::manual(1);
    let first = exclusive_request(1).with_min_hold(secs(4)).unwrap();
    let last = exclusive_request(3);
    expect_granted(&expect_ready(backend.try_acquire(&first)).unwrap());
    let mut waiting = Some(backend.acquire(victim, at(60)));
    let mut behind = backend.acquire(&last, at(60)).fuse();

    for (number, event) in EVENTS.into_iter().enumerate() {
        waiting = waiting.filter(|_| number < polls);
        if waiting.as_mut().is_some_and(|future| poll(future.as_mut()).is_ready()) {
            return true;
        }
        let _maybe_granted = poll(Pin::new(&mut behind));
        event(&backend, &clock);
    }

    drop(waiting);
    let state = key_state(&backend);
    assert_eq!(state.waiters, [], "after {polls} polls");
    assert_eq!(state.leases[0].holder, *last.holder(), "after {polls} polls");

    let _granted_now = poll(Pin::new(&mut behind));
    drop(behind);
    expect_ready(backend.release(&key("k"), last.id())).unwrap();
    assert_eq!(key_state(&backend), KeyState::default(), "after {polls} polls");
    assert_eq!(clock.timers(), 0, "after {polls} polls");
    false
}

#[test]
fn dropped_acquire_leaves_no_waiter_lease_or_timer() {
    for victim in [exclusive_request(2), exclusive_request(2).with_min_hold(secs(9)).unwrap()] {
        let ready = (0..=EVENTS.len()).map(|polls| assert_clean_drop_after(polls, &victim));
        let ready: Vec<_> = ready.collect();

        // The last entries show that the victim would have been granted, so the earlier drops cover
        // every stage of its wait.
        assert_eq!(ready, [false, false, false, false, false, true, true]);
    }
}

#[test]
fn dropping_a_granted_waiter_hands_off_immediately() {
    let (backend, clock) = MemoryBackend::manual(1);
    expect_granted(&expect_ready(backend.try_acquire(&exclusive_request(1))).unwrap());
    let victim = exclusive_request(2).with_min_hold(secs(9)).unwrap();
    let behind = exclusive_request(3);
    let mut waiting = backend.acquire(&victim, at(60));
    assert!(poll(waiting.as_mut()).is_pending());
    let mut next = backend.acquire(&behind, at(60));
    assert!(poll(next.as_mut()).is_pending());

    expect_ready(backend.release(&key("k"), id(1))).unwrap();
    assert_eq!(key_state(&backend).leases[0].holder, *victim.holder());

    drop(waiting);
    assert_eq!(key_state(&backend).leases[0].holder, *behind.holder());
    assert!(poll(next.as_mut()).is_ready());
    assert_eq!(clock.timers(), 0);
}

#[test]
fn dropping_an_acquire_does_not_affect_others_with_its_id() {
    let (backend, _clock) = MemoryBackend::manual(1);
    expect_granted(&expect_ready(backend.try_acquire(&exclusive_request(1))).unwrap());
    let request = exclusive_request(2);
    let mut first = backend.acquire(&request, at(60));
    let mut again = backend.acquire(&request, at(60));
    let mut third = backend.acquire(&request, at(60));
    for future in [&mut first, &mut again, &mut third] {
        assert!(poll(future.as_mut()).is_pending());
    }

    drop(first);
    assert_eq!(key_state(&backend).waiters.len(), 1);

    expect_ready(backend.release(&key("k"), id(1))).unwrap();
    assert!(poll(again.as_mut()).is_ready());

    drop(third);
    assert_eq!(key_state(&backend).leases[0].holder, *request.holder());
}

#[test]
fn dropped_multi_key_acquire_leaves_no_state() {
    let (backend, clock) = MemoryBackend::manual(1);
    expect_granted(&expect_ready(backend.try_acquire(&exclusive_request(1))).unwrap());
    let both = AcquireRequest::for_keys([key("k"), key("l")], id(2), ttl_secs(10)).unwrap();
    let mut waiting = backend.acquire(&both, at(60));
    assert!(poll(waiting.as_mut()).is_pending());

    drop(waiting);
    expect_ready(backend.release(&key("k"), id(1))).unwrap();
    let again = expect_ready(backend.try_acquire(&exclusive_request(3))).unwrap();
    assert!(matches!(again, TryAcquire::Granted(_)));
    assert_eq!(clock.timers(), 0);
}

#[test]
fn acquire_waits_again_if_its_grant_expired_unpolled() {
    let (backend, clock) = MemoryBackend::manual(1);
    expect_granted(&expect_ready(backend.try_acquire(&exclusive_request(1))).unwrap());
    let request = exclusive_request(2);
    let mut waiting = backend.acquire(&request, at(60));
    assert!(poll(waiting.as_mut()).is_pending());

    expect_ready(backend.release(&key("k"), id(1))).unwrap();
    let missed = key_state(&backend).leases[0].token;

    clock.jump_to(at(10));
    expect_granted(&expect_ready(backend.try_acquire(&exclusive_request(3))).unwrap());
    assert!(poll(waiting.as_mut()).is_pending(), "the waiter must queue behind the newcomer");

    clock.jump_to(at(20));
    let Poll::Ready(outcome) = poll(waiting.as_mut()) else {
        panic!("the waiter is pending although the key is free");
    };
    let grant = expect_acquired(&outcome.unwrap());
    assert!(grant.token > missed);
    assert_eq!(grant.since, at(20));
}
