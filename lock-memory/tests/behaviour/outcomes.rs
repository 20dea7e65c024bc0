//! Outcomes that the conformance suite leaves open: the values of tokens, and how long ids are
//! remembered.

use leasehold_memory::state::{Operation, Retention, State};

use crate::{script::*, support::*};

#[test]
fn a_token_is_the_clock_in_microseconds_or_one_more_than_the_last() {
    script([
        (3, tries(by(1)), "granted 3000000"),
        (3, releases(1), "released"),
        (3, tries(by(2)), "granted 3000001"),
        (3, Operation::Revoke, "revoked 1"),
        (3, tries(by(3)), "granted 3000002"),
        (4, releases(3), "released"),
        (4, tries(by(4)), "granted 4000000"),
    ]);
}

#[test]
fn an_id_in_use_on_other_terms_is_refused() {
    script([
        (0, tries(shared_by(1, 3, 2)), "granted 1"),
        (0, tries(by(1)), "id reused"),
        (0, tries(reader(1)), "id reused"),
        (0, tries(shared_by(1, 4, 2)), "id reused"),
        (0, tries(shared_by(1, 3, 1)), "id reused"),
        (0, waits(by(2), 90), "waiting"),
        (0, tries(reader(2)), "id reused"),
        (0, waits(reader(2), 90), "id reused"),
    ]);
}

#[test]
fn an_id_given_up_is_refused_for_the_retention_and_no_longer() {
    script([
        (0, tries(by(1)), "granted 1"),
        (0, releases(1), "released"),
        (0, tries(by(1)), "id reused"),
        (0, waits(by(1), 90), "id reused"),
        (9, tries(by(1)), "id reused"),
        (10, tries(by(1)), "granted 10000000"),
    ]);
    // Used again after that, it is remembered again.
    script([
        (0, tries(by(1)), "granted 1"),
        (0, releases(1), "released"),
        (10, tries(by(1)), "granted 10000000"),
        (11, releases(1), "released"),
        (12, tries(by(1)), "id reused"),
    ]);
    // Given up before its acquire came.
    script([
        (0, releases(2), "notheld"),
        (1, tries(by(2)), "id reused"),
        (1, leaves(3), "done"),
        (1, tries(by(3)), "id reused"),
    ]);
}

#[test]
fn a_busy_key_forgets_its_oldest_ids_first() {
    let retention = Retention { time: secs(10), ids: 2 };
    let mut state = State::new(retention);
    for number in 1..=3 {
        state.release(at(0), id(number));
    }
    let mut refused = |number| state.try_acquire(at(1), &by(number)).0.is_err();
    assert_eq!([refused(3), refused(2), refused(1)], [true, true, false]);
}

#[test]
fn a_minimum_hold_ends_with_a_revoke_or_with_an_acquisition_nobody_saw() {
    script([
        (0, tries(holding_4s(1)), "granted 1"),
        (1, releases(1), "released"),
        (1, Operation::Revoke, "revoked 1"),
        (1, tries(holding_4s(2)), "granted 1000000"),
        (2, leaves(2), "done"),
        (2, tries(by(3)), "granted 2000000"),
    ]);
}
