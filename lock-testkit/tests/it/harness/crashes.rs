//! Tests `End::had_crashes`.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::time::Duration;

use leasehold_testkit::harness::{
    Case, Finding, Harness, Node, Run, Scenario, Sim, SimStore, Storm, Subject,
};
use proptest::strategy::Just;
use tokio::time::sleep;

/// Each request writes, and then works for 300 ms. The run fails if `had_crashes` is true.
fn harness() -> Harness<impl Subject<Op = ()>> {
    let start = |node: Node, store: SimStore<()>| async move { (node.locker(), store) };
    let scenario = Scenario::new(<()>::default, start, Just(()), |service, ()| async move {
        let (locker, store) = &*service;
        let _guard = locker.acquire("log").await.ok()?;
        store.try_access("write", |()| ()).await.ok()?;
        sleep(Duration::from_millis(300)).await;
        Some(())
    });
    Harness::new(scenario.holds(|end| if end.had_crashes() { Err(String::new()) } else { Ok(()) }))
}

/// Sends client 1 two requests, and the other clients none.
fn run(harness: &Harness<impl Subject<Op = ()>>, plan: &str) -> Run {
    let plan = plan.parse().unwrap();
    harness.run(&Case { seed: 0, plan, choices: None, programs: vec![vec![(), ()]] }).run
}

fn had_crashes(run: &Run) -> bool {
    run.findings.contains(&Finding::Failed(String::new()))
}

#[test]
fn had_crashes_is_true_after_each_form_of_crash() {
    for plan in [
        "crash holder before write",
        "crash holder for 1 ttl while sending write",
        "crash all clients after grant 2",
        "crash client 1 at 100ms",
        "crash holder after grant from 100ms plus 5ms",
        // The second line has no target.
        "crash holder before write; crash holder before write",
        // The client has no requests, but it may have tasks.
        "crash client 2 at 100ms",
    ] {
        assert!(had_crashes(&run(&harness(), plan)), "{plan}");
    }
}

#[test]
fn had_crashes_is_false_if_the_crash_is_missed() {
    for plan in ["crash holder before write 9", "start client 2 at 1s; crash client 2 at 100ms"] {
        let run = run(&harness(), plan);
        assert!(!had_crashes(&run) && run.missed.len() == 1, "{plan}");
    }
}

#[test]
fn had_crashes_is_false_after_other_faults() {
    for plan in [
        "only 1 client",
        "unconfirm holder before write",
        "cancel ask 1 of client 1 after 100ms",
        "pause holder for 2 ttl before write",
        "restart server without data before write",
    ] {
        let run = run(&harness(), plan);
        assert!(!had_crashes(&run) && run.missed.is_empty(), "{plan}");
    }

    let storm = Storm { lose: 200, pause: 1_000, ..Storm::MIXED };
    let run = run(&harness().simulation(Sim::new(0).storm(storm)), "nothing");
    assert!(!had_crashes(&run) && !run.faults.is_empty(), "{}", run.trace);
}

#[test]
fn had_crashes_counts_only_a_shutdown_that_times_out() {
    for (plan, expected) in [
        ("shut down all clients within 1s before write", false),
        ("shut down all clients within 100ms before write", true),
        // Only the second process of the client runs out of time.
        (
            "shut down holder within 1s before write; shut down holder within 1ms before write 2",
            true,
        ),
    ] {
        let run = run(&harness(), plan);
        assert!(had_crashes(&run) == expected && run.missed.is_empty(), "{plan}\n{}", run.trace);
    }
}

#[cfg(feature = "redis")]
#[test]
fn had_crashes_ignores_the_servers_on_redis() {
    let harness = harness().on_redis(leasehold_testkit::harness::SimRedis::one_server());

    for (fault, expected) in [("crash holder", true), ("stop server", false)] {
        let run = run(&harness, &format!("start all clients at 3s; {fault} before write"));
        assert!(had_crashes(&run) == expected && run.missed.is_empty(), "{fault}\n{}", run.trace);
    }
}
