//! Tests that the lock checker explores a bounded number of configurations per operation.

use leasehold_selftest::differential::{Shape, busy_history};
use leasehold_testkit::history::{Options, Outcome, check};

/// A TTL that outlasts every history, in nanoseconds.
const ENDLESS_TTL: u64 = 1 << 50;

fn shapes() -> Vec<Shape> {
    let shape = |operations, clients, ttl_ns, lost, waits| Shape {
        operations,
        clients,
        ttl_ns,
        lost,
        waits,
    };
    vec![
        shape(500, 50, ENDLESS_TTL, 0, false),
        shape(5_000, 20, 3_000, 0, false),
        shape(5_000, 50, 3_000, 0, true),
        shape(5_000, 5, 3_000, 10, false),
        shape(20_000, 100, 3_000, 0, false),
    ]
}

#[test]
fn explored_configurations_grow_linearly() {
    for shape in shapes() {
        let checked = check(&busy_history(shape, 1).unwrap(), &Options::default());
        assert!(checked.verdict.is_ok(), "{shape:?}");

        let bound = 4 * shape.operations as u64;
        assert!(checked.explored <= bound, "{shape:?}: {}", checked.explored);
        assert!(checked.widest <= 64, "{shape:?}: {}", checked.widest);
    }
}

#[test]
fn finds_one_wrong_outcome_late_in_long_history() {
    for shape in shapes() {
        let history = busy_history(shape, 2).unwrap();
        let mut changed = false;
        let corrupted = history.map(|op| {
            let late = op.id.0 > shape.operations * 9 / 10;
            if let (true, false, Some((_, outcome))) = (late, changed, &mut op.returned)
                && matches!(outcome, Outcome::Extended | Outcome::Released)
            {
                *outcome = match outcome {
                    Outcome::Extended => Outcome::Lost,
                    _ => Outcome::NotHeld,
                };
                changed = true;
            }
        });

        let verdict = check(&corrupted, &Options::default()).verdict;
        assert_eq!(verdict.is_violation(), changed, "{shape:?}");
    }
}
