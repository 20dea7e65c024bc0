//! Tests an elected writer that appends entries to a ledger.
//!
//! The bug: a new leader's recovery read does not raise the fence. A late append of its predecessor
//! does harm only if it arrives between that read and the new leader's first append.

use leasehold::{
    Config, Lease,
    fenced::{Admission, Fence, FenceGate},
};
use leasehold_testkit::{
    harness::{Harness, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};
use tokio::time::sleep;

use crate::{TTL, check_unique, seeds};

#[derive(Debug, Default)]
struct Ledger {
    gate: FenceGate,
    /// The position of each append.
    positions: Vec<u32>,
}

/// Finds the end of the ledger, and appends to it until an access fails.
async fn write(store: &SimStore<Ledger>, fence: Fence, buggy: bool) -> Option<()> {
    let admit = move |ledger: &mut Ledger| ledger.gate.admit(fence) == Admission::Admitted;

    let tail = move |ledger: &mut Ledger| {
        (buggy || admit(ledger)).then(|| ledger.positions.last().map_or(0, |last| last + 1))
    };
    let mut position = store.try_access("tail", tail).await.ok()??;

    // Replaying the entries takes a while.
    sleep(TTL / 10).await;
    loop {
        let append =
            move |ledger: &mut Ledger| admit(ledger).then(|| ledger.positions.push(position));
        store.try_access("append", append).await.ok()??;

        position += 1;
        sleep(TTL / 6).await;
    }
}

fn harness(buggy: bool) -> Harness<impl Subject<Op = ()>> {
    let start = move |node: Node, store| async move {
        let election = node.locker_with(Config::default()).election("writer");
        tokio::spawn(async move {
            let term = async |lease: Lease| loop {
                write(&store, lease.fence(), buggy).await;
                sleep(TTL / 6).await;
            };
            let _ended: leasehold::Result<()> = election.run(term).await;
        });
    };

    // This service takes no requests, so an operation only lets it run for one TTL.
    let request = |_, ()| async {
        sleep(TTL).await;
        Some(())
    };

    let scenario = Scenario::new(Ledger::default, start, Just(()), request)
        .holds(|end| check_unique(&end.store.positions));
    Harness::new(scenario).ttl(TTL).points(&["tail", "append"])
}

#[test]
fn correct_ledger_passes() {
    // Use fewer seeds, because a leader's runs are long and have many timers.
    harness(false).check(seeds() / 5);
}

#[test]
fn late_append_after_unfenced_recovery_read_is_found() {
    // A quarter of the recommended 200 seeds, so that 200 are reliable rather than lucky.
    for first_seed in [0, 1_000, 2_000] {
        let failure = harness(true).hunt(first_seed, 50).failure;
        let failure = failure.unwrap_or_else(|| panic!("not found from seed {first_seed}"));
        assert!(failure.sentence().contains("done twice"), "{failure}");
    }
}
