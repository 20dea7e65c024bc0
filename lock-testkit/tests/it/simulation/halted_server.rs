//! Tests the check of the queue's order when a waiter leaves a server that is paused or down.

use std::time::Duration;

use leasehold_selftest::broken::{BrokenBackend, Bug};
use leasehold_testkit::harness::{Finding, Run, Sim};

use super::workloads::plan;

const LONG_PAUSE: &str = "pause server for 2 ttl at 230ms";

/// The clients ask for one key 20 ms apart, and hold it for 200 ms. If the server halts meanwhile,
/// the lease expires after 1 s. The last client gives up after `patience_ms`.
fn run_queue(sim: Sim, clients: u32, faults: &str, patience_ms: u64) -> Run {
    sim.clients(clients).plan(plan(faults)).run(move |node| async move {
        let wait_ms = if node.number() == clients { patience_ms } else { 10_000 };
        node.runtime().sleep(Duration::from_millis(20) * node.number()).await;

        let _guard = node.locker().lock("k").wait(Duration::from_millis(wait_ms)).acquire().await;
        node.runtime().sleep(Duration::from_millis(200)).await;
    })
}

#[test]
fn waiter_that_leaves_a_halted_server_causes_no_finding() {
    for faults in [
        LONG_PAUSE,
        "restart server with data for 1500ms at 100ms; pause server for 2s at 1s",
        "restart server with data for 1500ms at 100ms; restart server with data for 2s at 1s",
    ] {
        let run = run_queue(Sim::new(0), 4, faults, 900);
        assert_eq!(run.findings, [], "{faults}\n{}", run.trace);
    }
}

/// The server halts before the first release, so only what follows the halt can show the bug.
#[test]
fn overtaking_is_reported_despite_a_halted_server() {
    for (case, clients, faults, patience_ms) in [
        ("behind the first waiter", 5, "pause server for 2500ms at 150ms", 900),
        ("the key was held when the waiter left", 4, "pause server for 2500ms at 150ms", 300),
        ("the halt ends within a TTL", 4, "pause server for 1500ms at 150ms", 900),
        ("nobody leaves", 3, "pause server for 2500ms at 150ms", 10_000),
    ] {
        let correct = run_queue(Sim::new(0), clients, faults, patience_ms);
        assert_eq!(correct.findings, [], "{case}\n{}", correct.trace);

        let unfair = |runtime| BrokenBackend::with_bug(Bug::LastComeFirstServed, runtime);
        let run = run_queue(Sim::new(0).backend(unfair), clients, faults, patience_ms);
        assert!(matches!(run.finding(), Some(Finding::Backend(_))), "{case}\n{}", run.trace);
    }
}
