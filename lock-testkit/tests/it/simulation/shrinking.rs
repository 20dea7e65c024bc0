//! Tests that `hunt_plans` finds bugs and shrinks their plans.

use leasehold::backend::AcquireRequest;
use leasehold_selftest::{
    broken::{BrokenBackend, Bug},
    plans::{PlanHunt, hunt_plans},
};
use leasehold_testkit::{
    __internal::Attempt,
    harness::{Finding, Kinds, Sim},
};

use super::workloads::{POINTS, work};

const HUNT: PlanHunt =
    PlanHunt { kinds: Kinds::All, clients: 3, points: &POINTS, faults: 4, first: 0, plans: 500 };

#[test]
fn backend_bug_is_found_and_its_plan_shrunk() {
    let sim = Sim::new(0)
        .clients(3)
        .backend(|runtime| BrokenBackend::with_bug(Bug::ExtendRevivesExpired, runtime));

    let result = hunt_plans(&HUNT, |attempt| attempt.on(sim.clone()).run(work));
    let failure = result.failure.expect("the bug is found");
    assert!(matches!(failure.finding, Finding::Backend(_)), "{failure}");
    assert_eq!(failure.run.replay.plan.faults.len(), 1, "{failure}");
    assert!(failure.run.replay.choices.unusual() <= 3, "{failure}");

    let replayed = sim.again(failure.run.replay.clone()).run(work);
    assert_eq!(replayed.findings, failure.run.findings);
}

#[test]
fn findings_are_grouped_by_message_prefix() {
    let check = |message: &str| Finding::Failed(message.to_owned()).check();
    assert_eq!(check("oversold: 3 of 2"), check("oversold: 4 of 2"));
    assert_ne!(check("oversold: 3 of 2"), check("client 1 was charged twice"));
    assert_ne!(check("oversold: 3 of 2"), Finding::Unjudged("oversold".to_owned()).check());
}

/// Checks its lease, and writes without a fence.
async fn check_then_write(node: leasehold_testkit::harness::Node) {
    let backend = node.backend();
    let locker = node.locker();
    let Ok(guard) = locker.acquire("job").await else { return };

    if guard.is_valid() {
        node.point("write").await;
        if !guard.is_valid() {
            node.fail("stale write");
        }
    }

    let key = guard.key().clone();
    let id = node.runtime().lease_id();
    let ttl = leasehold::Ttl::new(std::time::Duration::from_secs(1)).unwrap();
    let _response = backend.try_acquire(&AcquireRequest::new(key, id, ttl)).await;
}

#[test]
fn stale_write_shrinks_to_one_pause() {
    let sim = Sim::new(0).clients(3);
    let run = |attempt: &Attempt| attempt.on(sim.clone()).run(check_then_write);

    let result = hunt_plans(&PlanHunt { points: &["write"], ..HUNT }, run);
    let failure = result.failure.expect("random pauses before the write are common enough");
    let plan = &failure.run.replay.plan;
    assert_eq!(failure.finding, Finding::Failed("stale write".to_owned()), "{failure}");
    assert_eq!(plan.faults.len(), 1, "{failure}");
    assert!(plan.to_string().starts_with("pause"), "{failure}");
    assert_eq!(failure.run.replay.choices.unusual(), 0, "{failure}");
}

#[test]
fn correct_backend_passes_survivable_plans() {
    let sim = Sim::new(0).clients(3).backend(BrokenBackend::correct);
    let hunt = PlanHunt { kinds: Kinds::Survivable, ..HUNT };

    let result = hunt_plans(&hunt, |attempt| attempt.on(sim.clone()).run(work));
    assert!(result.failure.is_none(), "{}", result.failure.unwrap());
}

#[test]
fn token_counter_reset_is_found_by_one_data_loss() {
    let sim = Sim::new(0).clients(3).backend(BrokenBackend::correct);

    let result = hunt_plans(&HUNT, |attempt| attempt.on(sim.clone()).run(work));
    let failure = result.failure.expect("the tokens restart at 1");
    let plan = &failure.run.replay.plan;
    assert_eq!(plan.faults.len(), 1, "{failure}");
    assert!(plan.to_string().starts_with("restart server without data"), "{failure}");
    assert!(failure.finding.to_string().contains("token 1 is not greater than 1"), "{failure}");
}
