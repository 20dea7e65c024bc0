//! The checkers agree on small random histories, sound and corrupted.

use leasehold_testkit::selftest::differential::{compare, random_history};

use crate::searches::seeds;

/// One of four tests, so that they share the machine's cores; every twentieth history goes to the
/// general checker, which is the slowest.
fn agree(quarter: usize) {
    let (mut allowed, mut refused) = (0, 0);
    for seed in seeds(2_000).skip(quarter).step_by(4) {
        let case = random_history(seed, 7);
        let compared = compare(&case, seed / 4 % 20 == 0);
        assert!(!compared.disagree(), "seed {seed}: {compared:?}");
        allowed += usize::from(compared.brute == Some(true));
        refused += usize::from(compared.brute == Some(false));
    }
    assert!(allowed > refused && refused * 8 > allowed, "{allowed} {refused}");
}

#[test]
fn first_quarter() {
    agree(0);
}

#[test]
fn second_quarter() {
    agree(1);
}

#[test]
fn third_quarter() {
    agree(2);
}

#[test]
fn last_quarter() {
    agree(3);
}
