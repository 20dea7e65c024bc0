//! Tests a migration that copies a column in batches, and retries each batch.
//!
//! The bug: after the last attempt at a batch has failed, it goes on to the next one. Only a store
//! that stays down through the whole retry loop gets there.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use leasehold::{Config, Locker};
use leasehold_testkit::{
    harness::{Harness, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};
use tokio::time::sleep;

use crate::{TTL, assert_caught, seeds};

const BATCHES: usize = 10;

#[derive(Debug, Default)]
struct Table {
    copied: BTreeSet<usize>,
    is_migrated: bool,
}

struct Migrator {
    locker: Locker,
    table: SimStore<Table>,
    attempts: u32,
    buggy: bool,
}

impl Migrator {
    async fn migrate(&self) -> Option<()> {
        let _guard = self.locker.lock("migrations").keep_alive().await.ok()?;
        if self.table.try_access("version", |table| table.is_migrated).await.ok()? {
            return Some(());
        }

        for batch in 0..BATCHES {
            if !self.copy(batch).await && !self.buggy {
                return None;
            }
        }
        self.table.try_access("finish", |table| table.is_migrated = true).await.ok()
    }

    /// Returns whether an attempt succeeded.
    async fn copy(&self, batch: usize) -> bool {
        for _ in 0..self.attempts {
            if self.table.try_access("copy", move |table| table.copied.insert(batch)).await.is_ok()
            {
                return true;
            }
            sleep(Duration::from_secs(1)).await;
        }
        false
    }
}

pub(crate) fn harness(attempts: u32, buggy: bool) -> Harness<impl Subject<Op = ()>> {
    let start = move |node: Node, table| async move {
        Migrator { locker: node.locker_with(Config::default()), table, attempts, buggy }
    };
    let request = |migrator: Arc<Migrator>, ()| async move { migrator.migrate().await };

    let scenario = Scenario::new(Table::default, start, Just(()), request).holds(|end| {
        let Table { copied, is_migrated } = end.store;
        let has_skipped = *is_migrated && copied.len() < BATCHES;
        if has_skipped { Err(format!("a batch was skipped: {copied:?}")) } else { Ok(()) }
    });
    Harness::new(scenario).ttl(TTL).points(&["version", "copy", "finish"])
}

const REPORT: [&str; 2] = ["a batch was skipped", "lose request of copy"];

#[test]
fn correct_migration_passes() {
    harness(3, false).check(seeds());
}

#[test]
fn outage_through_three_attempts_is_found() {
    assert_caught(&harness(3, true), &REPORT);
    assert_caught(&harness(3, true).unfenced(), &REPORT);
}

#[test]
fn outage_through_five_attempts_needs_five_faults() {
    assert_caught(&harness(5, true).faults(5), &REPORT);

    harness(5, true).faults(4).check(200);
}

/// Five lost messages would outlast a lease that is not renewed.
#[test]
fn outage_ends_after_three_attempts_under_unfenced() {
    harness(5, true).faults(5).unfenced().check(200);
}
