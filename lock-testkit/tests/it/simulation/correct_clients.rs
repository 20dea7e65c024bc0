//! Tests that a correct locker on a correct backend passes generated plans.

use leasehold_selftest::plans::generate_plan;
use leasehold_testkit::harness::{Kinds, Sim, Storm};

use super::workloads::{POINTS, work};
use crate::searches::seeds;

/// Returns the reason and the replay line of each run that failed or was undecided.
fn failures(kinds: Kinds, storm: Storm) -> String {
    let mut failures = String::new();
    for seed in seeds(300) {
        let plan = generate_plan(seed, kinds, 3, 4, &POINTS);
        let run = Sim::new(seed).clients(3).plan(plan).storm(storm).run(work);
        let reason = run.finding().map(ToString::to_string).or(run.undecided);
        if let Some(reason) = reason {
            failures += &format!("{reason}\n{}\n", run.replay);
        }
    }
    failures
}

#[test]
fn a_correct_locker_on_a_correct_backend_survives_every_plan() {
    assert_eq!(failures(Kinds::All, Storm::default()), "");
}

#[test]
fn the_locker_survives_plans_in_a_storm() {
    assert_eq!(failures(Kinds::Survivable, Storm::MIXED), "");
}
