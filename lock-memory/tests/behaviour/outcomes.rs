//! Tests outcomes that the conformance suite leaves open: token values, and the retention of ids.

use leasehold_memory::state::{Operation, Retention, State};

use crate::{script::*, support::*};

#[test]
fn token_is_the_clock_in_microseconds_or_the_last_plus_one() {
    assert_script([
        (3, try_acquire(exclusive_request(1)), "granted 3000000"),
        (3, release(1), "released"),
        (3, try_acquire(exclusive_request(2)), "granted 3000001"),
        (3, Operation::Revoke, "revoked 1"),
        (3, try_acquire(exclusive_request(3)), "granted 3000002"),
        (4, release(3), "released"),
        (4, try_acquire(exclusive_request(4)), "granted 4000000"),
    ]);
}

#[test]
fn active_id_is_rejected_with_another_mode_or_permit_count() {
    assert_script([
        (0, try_acquire(shared_request(1, 3, 2)), "granted 1"),
        (0, try_acquire(exclusive_request(1)), "id reused"),
        (0, try_acquire(read_request(1)), "id reused"),
        (0, try_acquire(shared_request(1, 4, 2)), "id reused"),
        (0, try_acquire(shared_request(1, 3, 1)), "id reused"),
        (0, acquire(exclusive_request(2), 90), "waiting"),
        (0, try_acquire(read_request(2)), "id reused"),
        (0, acquire(read_request(2), 90), "id reused"),
    ]);
}

#[test]
fn released_id_is_rejected_only_during_the_retention() {
    assert_script([
        (0, try_acquire(exclusive_request(1)), "granted 1"),
        (0, release(1), "released"),
        (0, try_acquire(exclusive_request(1)), "id reused"),
        (0, acquire(exclusive_request(1), 90), "id reused"),
        (9, try_acquire(exclusive_request(1)), "id reused"),
        (10, try_acquire(exclusive_request(1)), "granted 10000000"),
    ]);

    // An id that is reused after the retention gets a new tombstone.
    assert_script([
        (0, try_acquire(exclusive_request(1)), "granted 1"),
        (0, release(1), "released"),
        (10, try_acquire(exclusive_request(1)), "granted 10000000"),
        (11, release(1), "released"),
        (12, try_acquire(exclusive_request(1)), "id reused"),
    ]);

    // A release or cancellation can arrive before its acquire.
    assert_script([
        (0, release(2), "notheld"),
        (1, try_acquire(exclusive_request(2)), "id reused"),
        (1, leave(3), "done"),
        (1, try_acquire(exclusive_request(3)), "id reused"),
    ]);
}

#[test]
fn busy_key_evicts_its_oldest_tombstones_first() {
    let retention = Retention { time: secs(10), ids: 2 };
    let mut state = State::new(retention);
    for number in 1..=3 {
        state.release(at(0), id(number));
    }

    let mut is_rejected = |number| state.try_acquire(at(1), &exclusive_request(number)).0.is_err();
    assert_eq!([is_rejected(3), is_rejected(2), is_rejected(1)], [true, true, false]);
}

#[test]
fn min_hold_ends_on_revoke_or_cancelled_acquire() {
    assert_script([
        (0, try_acquire(min_hold_request(1)), "granted 1"),
        (1, release(1), "released"),
        (1, Operation::Revoke, "revoked 1"),
        (1, try_acquire(min_hold_request(2)), "granted 1000000"),
        (2, leave(2), "done"),
        (2, try_acquire(exclusive_request(3)), "granted 2000000"),
    ]);
}
