//! Tests that fault plans find the catalogued backend bugs that no fault-free run shows.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::Lease;
use leasehold_selftest::{
    broken::{BrokenBackend, Bug},
    plans::{PlanHunt, PlanSearchResult, generate_plan, hunt_plans},
};
use leasehold_testkit::{
    __internal::Attempt,
    harness::{Fault, Finding, Kinds, Node, Sim},
};

use super::workloads::{POINTS, mixed_workload};
use crate::searches::seeds;

/// The bugs that a correct locker triggers only under faults, each with its trigger.
const NEED_FAULTS: &[(Bug, &str)] = &[
    // An acquire that is duplicated, or arrives after its release.
    (Bug::RepeatGetsNewToken, "an acquire twice"),
    (Bug::RepeatIsHeld, "an acquire twice"),
    (Bug::TombstoneMissing, "an acquire after its release"),
    (Bug::UnknownIdNotBuried, "an acquire after its release"),
    // A release that is duplicated or late.
    (Bug::SecondReleaseFreesNext, "a release twice"),
    // A late renewal.
    (Bug::ExtendRevivesExpired, "a renewal after the end"),
    (Bug::ExtendWithoutIdCheck, "a renewal after the next grant"),
    (Bug::ExtendTooLateIsLost, "a renewal just before the end"),
    (Bug::ExtendAdds, "a holder that dies right after its renewal"),
    // A client that crashes during a call.
    (Bug::DroppedWaiterIsGranted, "a waiter that dies"),
    (Bug::TtlSetInSecondStep, "a client that dies between two commands"),
    // A race with the expiry.
    (Bug::ClientClockDecides, "a request in the last moment of a lease"),
];

/// Enough plans to find each of these bugs.
const PLANS: u64 = 3_000;

const HUNT: PlanHunt = PlanHunt {
    kinds: Kinds::Survivable,
    clients: 3,
    points: &POINTS,
    faults: 4,
    first: 0,
    plans: PLANS,
};

fn sim_with(bug: Option<Bug>) -> Sim {
    Sim::new(0).clients(3).backend(move |runtime| match bug {
        Some(bug) => BrokenBackend::with_bug(bug, runtime),
        None => BrokenBackend::correct(runtime),
    })
}

/// Returns the first finding, with the number of plans that it took.
fn first_finding(bug: Option<Bug>, hunt: &PlanHunt) -> Option<(u64, Finding)> {
    let sim = sim_with(bug);
    (0..hunt.plans).find_map(|seed| {
        let plan = generate_plan(seed, hunt.kinds, hunt.clients, hunt.faults, hunt.points);
        let run = Attempt { seed, plan, choices: None }.on(sim.clone()).run(mixed_workload);
        Some((seed + 1, run.finding()?.clone()))
    })
}

#[test]
fn a_bug_that_needs_faults_is_found_by_generated_plans() {
    let survivors: Vec<_> = NEED_FAULTS
        .iter()
        .filter(|(bug, _)| {
            !matches!(first_finding(Some(*bug), &HUNT), Some((_, Finding::Backend(_))))
        })
        .collect();

    assert!(survivors.is_empty(), "{survivors:?}");
}

#[test]
fn bugs_that_need_faults_do_not_show_without_them() {
    for (bug, _) in NEED_FAULTS {
        for seed in seeds(20) {
            let attempt = Attempt { seed, ..Attempt::default() };
            let run = attempt.on(sim_with(Some(*bug))).run(mixed_workload);
            assert_eq!(run.findings, [], "{bug:?} needs no fault: seed {seed}");
        }
    }
}

#[test]
fn correct_backend_passes_generated_plans() {
    assert_eq!(first_finding(None, &PlanHunt { plans: seeds(300).end, ..HUNT }), None);
}

/// The most recently granted lease.
type LatestLease = Arc<Mutex<Option<Lease>>>;

/// Acquires the lock repeatedly, and fails the run if the previous lease is still valid, even after
/// data loss.
async fn check_exclusion(node: Node, latest: LatestLease) {
    let locker = node.locker();
    for _ in 0..8 {
        if let Ok(guard) = locker.lock("job").wait(Duration::from_secs(4)).acquire().await {
            let previous = latest.lock().unwrap().replace((*guard).clone());
            if previous.is_some_and(|previous| previous.is_valid()) && guard.is_valid() {
                node.fail("two holders at once");
            }

            node.point("write").await;
            node.runtime().sleep(Duration::from_millis(700)).await;
            let _released = guard.release().await;
        }
        node.runtime().sleep(Duration::from_millis(50)).await;
    }
}

/// Whether `is_valid` still identifies the holder under this fault. It does not after a client's
/// crash or a step of the server's clock.
fn keeps_validity_reliable(fault: &Fault) -> bool {
    !starts_with_any(fault, &["crash", "step clock of server"])
}

fn starts_with_any(fault: &Fault, words: &[&str]) -> bool {
    words.iter().any(|words| fault.to_string().starts_with(words))
}

fn hunt_double_grant(sim: &Sim) -> PlanSearchResult {
    hunt_plans(&PlanHunt { kinds: Kinds::All, plans: 1_000, ..HUNT }, |attempt| {
        let mut attempt = attempt.clone();
        attempt.plan.faults.retain(keeps_validity_reliable);
        let latest = LatestLease::default();
        attempt.on(sim.clone()).run(|node| check_exclusion(node, Arc::clone(&latest)))
    })
}

#[test]
fn data_loss_causes_double_grant_only_without_quarantine() {
    let sim = Sim::new(0).clients(3);

    let failure = hunt_double_grant(&sim.clone().quarantine(Duration::ZERO)).failure;
    let failure = failure.expect("data loss leads to two holders");
    assert_eq!(failure.finding, Finding::Failed("two holders at once".to_owned()), "{failure}");

    let [fault] = &failure.run.replay.plan.faults[..] else { panic!("{failure}") };
    assert!(starts_with_any(fault, &["restart server without data", "failover"]), "{failure}");

    let with_quarantine = hunt_double_grant(&sim).failure;
    assert!(with_quarantine.is_none(), "{}", with_quarantine.unwrap());
}
