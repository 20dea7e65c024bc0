//! Tests the effect of each operation on the queue of waiters.

use leasehold_memory::state::{Operation, Turn};

use crate::{script::*, support::*};

#[test]
fn key_is_forgettable_without_waiters_tombstones_or_leases() {
    let mut state = assert_script([
        (0, try_acquire(exclusive_request(1)), "granted 1"),
        (9, acquire(exclusive_request(2), 90), "waiting"),
    ]);
    assert!(!state.is_forgettable(at(60)), "a waiter is queued");

    state.leave(at(60), id(2));
    assert!(!state.is_forgettable(at(69)), "an id is remembered");
    assert!(state.is_forgettable(at(70)));

    state.try_acquire(at(70), &exclusive_request(3)).0.unwrap();
    assert!(!state.is_forgettable(at(79)), "a lease is live");
    assert!(state.is_forgettable(at(80)));
}

#[test]
fn freeing_a_key_grants_the_first_waiter_its_full_ttl() {
    let freeing_steps: [(u64, Operation, &str); 4] = [
        (4, release(1), "released → 2 gets 4000000"),
        (4, leave(1), "done → 2 gets 4000000"),
        (4, Operation::Revoke, "revoked 1 → 2 gets 4000000"),
        (10, Operation::Tick, "done → 2 gets 10000000"),
    ];

    for step in freeing_steps {
        let second = step.0;
        assert_script([
            (0, try_acquire(exclusive_request(1)), "granted 1"),
            (0, acquire(exclusive_request(2), 90), "waiting"),
            (0, acquire(exclusive_request(3), 90), "waiting"),
            step,
            (second, Operation::Inspect, &format!("worker-2 10s, worker-3 since {second}s")),
        ]);
    }
}

#[test]
fn new_requests_do_not_overtake_waiters() {
    assert_script([
        (0, try_acquire(read_request(1)), "granted 1"),
        (0, acquire(exclusive_request(2), 90), "waiting"),
        (0, try_acquire(read_request(3)), "queue held for 10s"),
        (0, acquire(read_request(4), 90), "waiting"),
        (0, acquire(exclusive_request(2), 90), "waiting"),
        (0, Operation::Inspect, "worker-1 10s, worker-2 since 0ns, worker-4 since 0ns"),
        // The lease has expired, but no tick has advanced the queue yet.
        (10, try_acquire(read_request(3)), "queue held"),
        (10, try_acquire(read_request(4)), "queue held"),
        // A `try_acquire` with a waiter's id also wakes the waiting task. A repeated `acquire`
        // comes from that task itself, so it needs no wake-up.
        (10, try_acquire(exclusive_request(2)), "granted 10000000 → 2 gets 10000000"),
        (20, acquire(read_request(4), 90), "granted 20000000"),
    ]);
}

#[test]
fn no_op_does_not_advance_the_queue() {
    let no_ops = [
        (10, Operation::Inspect, "worker-2 since 10s"),
        (10, extend(1, 10), "lost"),
        (10, extend(9, 10), "lost"),
        (10, release(1), "notheld"),
        (10, release(9), "notheld"),
        (10, leave(9), "done"),
        (10, try_acquire(exclusive_request(3)), "queue held"),
    ];

    for step in no_ops {
        assert_script([
            (0, try_acquire(exclusive_request(1)), "granted 1"),
            (0, acquire(exclusive_request(2), 90), "waiting"),
            step,
            (10, Operation::Tick, "done → 2 gets 10000000"),
        ]);
    }
}

#[test]
fn waiter_is_granted_at_its_deadline_and_skipped_after_it() {
    assert_script([
        (0, try_acquire(exclusive_request(1)), "granted 1"),
        (0, acquire(exclusive_request(2), 10), "waiting"),
        (10, Operation::Tick, "done → 2 gets 10000000"),
    ]);

    assert_script([
        (0, try_acquire(exclusive_request(1)), "granted 1"),
        (0, acquire(exclusive_request(2), 9), "waiting"),
        (0, acquire(exclusive_request(3), 10), "waiting"),
        (10, Operation::Inspect, "worker-3 since 10s"),
        (10, Operation::Tick, "done → 3 gets 10000000"),
        (10, try_acquire(exclusive_request(2)), "id reused"),
    ]);
}

#[test]
fn next_wake_is_the_earliest_expiry_while_a_waiter_is_queued() {
    let mut state = assert_script([
        (0, try_acquire(read_request(1)), "granted 1"),
        (3, try_acquire(read_request(2)), "granted 3000000"),
    ]);
    assert_eq!(state.next_wake(), None);

    let (turn, _) = state.acquire(at(4), &exclusive_request(3), at(90));
    assert_eq!(turn, Ok(Turn::Waiting));
    assert_eq!(state.next_wake(), Some(at(10)));

    assert_eq!(state.tick(at(10)), []);
    assert_eq!(state.next_wake(), Some(at(13)));

    assert_eq!(state.tick(at(13)).len(), 1);
    assert_eq!(state.next_wake(), None);
}
