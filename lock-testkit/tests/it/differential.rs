//! Tests that the checkers agree on small random histories, both linearizable and corrupted.

use leasehold_selftest::differential::{compare, random_history};

use crate::searches::seeds;

/// Compares the checkers on a quarter of the seeds, so that four tests can run in parallel. The
/// general checker is the slowest, and gets only every twentieth history.
fn assert_checkers_agree(quarter: usize) {
    let mut allowed = 0;
    let mut rejected = 0;

    for seed in seeds(2_000).skip(quarter).step_by(4) {
        let case = random_history(seed, 7);
        let compared = compare(&case, seed / 4 % 20 == 0);
        assert!(!compared.disagree(), "seed {seed}: {compared:?}");
        allowed += usize::from(compared.brute == Some(true));
        rejected += usize::from(compared.brute == Some(false));
    }

    // Both verdicts must be common, or agreement would prove little.
    assert!(allowed > rejected && rejected * 8 > allowed, "{allowed} {rejected}");
}

#[test]
fn checkers_agree_on_first_quarter_of_random_histories() {
    assert_checkers_agree(0);
}

#[test]
fn checkers_agree_on_second_quarter_of_random_histories() {
    assert_checkers_agree(1);
}

#[test]
fn checkers_agree_on_third_quarter_of_random_histories() {
    assert_checkers_agree(2);
}

#[test]
fn checkers_agree_on_last_quarter_of_random_histories() {
    assert_checkers_agree(3);
}
