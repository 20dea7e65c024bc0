//! Counts how often the state machine looks at a lease or a waiter, and tests how that grows.

use std::{cell::Cell, time::Duration};

use leasehold::{
    Holder, LeaseId, Limit, LockKey, Mode, Timestamp, Ttl,
    backend::{AcquireRequest, TryAcquire},
};

use super::{State, Turn};

thread_local! {
    static STEPS: Cell<u32> = const { Cell::new(0) };
}

pub(super) fn count() {
    STEPS.set(STEPS.get() + 1);
}

fn request(number: u32, mode: Mode, holder: &Holder) -> AcquireRequest {
    let id = LeaseId::from_bytes(u128::from(number).to_le_bytes());
    let ttl = Ttl::new(Duration::from_secs(10)).unwrap();
    let request = AcquireRequest::new(LockKey::new("k").unwrap(), id, ttl);
    request.with_holder(holder.clone()).with_mode(mode, 1).unwrap()
}

/// The steps for `size` leases, and as many writers that wait for them and then time out.
fn steps_of_a_shared_key(size: u32, mode: Mode, holder: &Holder) -> u32 {
    let now = Timestamp::ORIGIN;
    let deadline = now + Duration::from_secs(1);
    let holders: Vec<_> = (0..size).map(|number| request(number, mode, holder)).collect();
    let writers = || (size..2 * size).map(|number| request(number, Mode::Exclusive, holder));
    let mut state = State::default();
    STEPS.set(0);

    for request in &holders {
        assert!(matches!(state.try_acquire(now, request).0, Ok(TryAcquire::Granted(_))));
    }
    for request in writers() {
        assert_eq!(state.acquire(now, &request, deadline).0, Ok(Turn::Waiting));
        assert_eq!(state.summary(now).permits, u64::from(size));
    }
    for request in writers() {
        assert!(matches!(state.resume(deadline, &request, deadline).0, Ok(Turn::TimedOut(_))));
    }
    for request in holders.iter().rev() {
        let _extended = state.extend(deadline, request.id(), request.ttl());
        let _released = state.release(deadline, request.id());
    }
    STEPS.get()
}

#[test]
fn steps_are_linear_in_readers_permits_and_waiters() {
    for mode in [Mode::READ, Mode::Shared { limit: Limit::new(1_000).unwrap() }] {
        for holder in [Holder::anonymous(), Holder::new("worker").unwrap()] {
            let small = steps_of_a_shared_key(50, mode, &holder);
            let large = steps_of_a_shared_key(500, mode, &holder);
            assert!(large <= 11 * small, "{mode:?}, {holder:?}: from {small} to {large} steps");
        }
    }
}
