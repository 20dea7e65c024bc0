//! Tests a fenced leader that numbers entries, and caches the next number in memory.

use std::sync::Mutex;

use leasehold::{
    Config, Lease,
    fenced::{Admission, FenceGate},
};
use leasehold_testkit::harness::{Harness, Node, Scenario, SimStore, Subject};
use tokio::time::sleep;

use crate::{TTL, assert_caught, check_unique};

#[derive(Debug, Default)]
struct Journal {
    gate: FenceGate,
    numbers: Vec<u32>,
}

async fn lead(lease: &Lease, store: &SimStore<Journal>, cache: &Mutex<Option<u32>>) -> ! {
    let fence = lease.fence();
    let read = move |journal: &mut Journal| {
        // This raises the fence. A stale leader may still read, since its writes are rejected.
        let _admission = journal.gate.admit(fence);
        journal.numbers.last().map_or(0, |last| last + 1)
    };
    let stored = store.access("read", read).await;

    let mut number = cache.lock().unwrap().unwrap_or(stored);
    loop {
        *cache.lock().unwrap() = Some(number + 1);
        let write = move |journal: &mut Journal| {
            if journal.gate.admit(fence) == Admission::Admitted {
                journal.numbers.push(number);
            }
        };
        store.access("write", write).await;

        number += 1;
        sleep(TTL / 6).await;
    }
}

/// If `keeps_cache` is true, a re-elected leader reuses the number from its previous term.
pub(crate) fn harness(keeps_cache: bool) -> Harness<impl Subject<Op = i32>> {
    let start = move |node: Node, store| async move {
        let election = node.locker_with(Config::default()).election("journal");
        tokio::spawn(async move {
            let cache = Mutex::new(None);
            let term = async |lease: Lease| {
                if !keeps_cache {
                    *cache.lock().unwrap() = None;
                }
                lead(&lease, &store, &cache).await;
            };
            election.run(term).await
        });
    };
    let request = |_, _| async {
        sleep(TTL).await;
        Some(())
    };

    let scenario = Scenario::new(Journal::default, start, 0..1, request);
    Harness::new(scenario.holds(|end| check_unique(&end.store.numbers))).ttl(TTL)
}

#[test]
fn stale_cache_from_an_earlier_term_is_found() {
    for clients in [3, 5] {
        assert_caught(
            &harness(true).clients(clients),
            &["done twice", "unconfirm holder at renewal"],
        );
    }
}

#[test]
fn leader_that_reloads_in_each_term_passes() {
    harness(false).check(8);
}
