//! Tests that generated plans find every `FacadeBug`, and pass the correct implementations.

use std::collections::BTreeSet;

use leasehold_selftest::{
    broken::facade::{
        FACADE_PLANS, FacadeBug, hunt_facade_bug, put_facade_to_the_test, simulate_facade,
    },
    plans::{PlanHunt, hunt_plans},
};
use leasehold_testkit::{
    __internal::Attempt,
    harness::{Kinds, Sim},
};

use super::workloads::mixed_workload;
use crate::searches::seeds;

#[test]
fn every_facade_bug_is_found_by_the_check_of_its_guarantee() {
    let mut mismatches = Vec::new();
    for bug in FacadeBug::ALL {
        let trial = put_facade_to_the_test(*bug, FACADE_PLANS.plans, 5);
        let check = trial.caught.as_ref().map_or("nothing", |(_, check)| check);
        let expected: &[&str] = match bug.guarantee() {
            "G5" => &["orphan"],
            "G9" => &["failed written after a newer token"],
            _ => &["validity", "two holders"],
        };
        if !expected.contains(&check) {
            mismatches.push(trial.to_string());
        }
    }

    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn facade_without_bug_passes_every_plan() {
    for kinds in [Kinds::Survivable, Kinds::All] {
        let hunt = PlanHunt { kinds, plans: seeds(300).end, ..FACADE_PLANS };
        let result = hunt_plans(&hunt, |attempt| simulate_facade(None, attempt));
        assert!(result.failure.is_none(), "{}", result.failure.unwrap());
    }
}

#[test]
fn locker_passes_every_facade_plan() {
    for kinds in [Kinds::Survivable, Kinds::All] {
        let hunt = PlanHunt { kinds, plans: seeds(200).end, ..FACADE_PLANS };
        let sim = Sim::new(0).clients(3);
        let result = hunt_plans(&hunt, |attempt| attempt.on(sim.clone()).run(mixed_workload));
        assert!(result.failure.is_none(), "{}", result.failure.unwrap());
    }
}

#[test]
fn validity_by_timer_shrinks_to_one_fault_and_replays() {
    let result = hunt_facade_bug(FacadeBug::ValidityByTimer, &FACADE_PLANS);
    let failure = result.failure.expect("the bug is found within 1,000 plans");
    assert_eq!(failure.run.replay.plan.faults.len(), 1, "{failure}");

    let replay = Attempt {
        seed: failure.run.replay.seed,
        plan: failure.run.replay.plan.clone(),
        choices: Some(failure.run.replay.choices.clone()),
    };
    let bug = Some(FacadeBug::ValidityByTimer);
    assert_eq!(simulate_facade(bug, &replay).findings, failure.run.findings);
    assert_eq!(simulate_facade(None, &replay).findings, []);
}

#[test]
fn facade_bug_names_are_unique() {
    let names: BTreeSet<_> = FacadeBug::ALL.iter().map(|bug| bug.name()).collect();
    assert_eq!(names.len(), FacadeBug::ALL.len());
}
