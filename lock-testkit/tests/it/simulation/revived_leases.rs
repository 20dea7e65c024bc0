//! Tests the search for leases that are left behind, when the server's clock is changed.

use std::time::Duration;

use leasehold_testkit::harness::{Finding, Node, Sim};

use super::workloads::plan;

/// The lease expires during the pause, so its release finds nothing. The step then revives it.
const REVIVAL: &str =
    "pause holder for 1100ms before write; step clock of server by -900ms before end";

async fn release_and_end(node: &Node) {
    let guard = node.locker().acquire("job").await.unwrap();
    node.point("write").await;
    drop(guard);

    node.runtime().sleep(Duration::from_millis(50)).await;
    node.point("end").await;
}

#[test]
fn lease_revived_after_its_release_is_not_an_orphan() {
    let sim = Sim::new(0).clients(1).plan(plan(REVIVAL));
    let run = sim.run(async |node| {
        release_and_end(&node).await;

        let state = node.locker().inspect("job").await.unwrap();
        assert_eq!(state.leases.len(), 1, "the lease is revived");
    });
    assert_eq!(run.findings, [], "{}", run.trace);
}

#[test]
fn forgotten_guard_is_an_orphan_despite_a_clock_change() {
    for faults in [
        REVIVAL,
        "step clock of server by -100ms before end",
        "step clock of server by 100ms before end",
        "skew clock of server by -100 ppm before end",
    ] {
        let run = Sim::new(0).clients(1).plan(plan(faults)).run(async |node| {
            std::mem::forget(node.locker().acquire("forgotten").await.unwrap());
            release_and_end(&node).await;
        });

        assert_eq!(run.missed, []);
        let is_reported =
            matches!(&run.findings[..], [Finding::Orphan { key, .. }] if key == "forgotten");
        assert!(is_reported, "{faults}: {:?}\n{}", run.findings, run.trace);
    }
}
