//! A fenced leader that numbers entries, and keeps the next number in memory.

use std::sync::Mutex;

use leasehold::{
    Config, Lease,
    fenced::{Admission, FenceGate},
};
use leasehold_testkit::harness::{Harness, Node, Scenario, SimStore, Subject};
use tokio::time::sleep;

use crate::{TTL, is_caught, once_each};

#[derive(Debug, Default)]
struct Journal {
    gate: FenceGate,
    numbers: Vec<u32>,
}

async fn lead(lease: &Lease, store: &SimStore<Journal>, cache: &Mutex<Option<u32>>) -> ! {
    let fence = lease.fence();
    let read = move |journal: &mut Journal| {
        let _a_stale_leader_cannot_write = journal.gate.admit(fence);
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

fn harness(keeps_cache: bool) -> Harness<impl Subject<Op = i32>> {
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
    let user = |_, _| async {
        sleep(TTL).await;
        Some(())
    };

    let scenario = Scenario::new(Journal::default, start, 0..1, user);
    Harness::new(scenario.holds(|end| once_each(&end.store.numbers))).strict().ttl(TTL)
}

#[test]
fn state_from_an_earlier_term_is_found() {
    for clients in [3, 5] {
        is_caught(&harness(true).clients(clients), &["done twice", "unconfirm holder at renewal"]);
    }
}

#[test]
fn a_leader_that_reads_again_in_each_term_passes() {
    harness(false).check(8);
}
