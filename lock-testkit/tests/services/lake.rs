//! Tests a table in a data lake, whose commits can have an unknown outcome.
//!
//! The bug: if the status check after such a commit fails too, the commit counts as failed, and its
//! file is deleted. Only error handling makes that check, so the bug needs two faults.

use std::{collections::BTreeSet, sync::Arc};

use leasehold::{
    Config, Locker,
    fenced::{Admission, FenceGate},
};
use leasehold_testkit::{
    harness::{Harness, Kinds, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};

use crate::{TTL, assert_caught, seeds};

/// Each file is named after the token of its writer.
#[derive(Debug, Default)]
struct Table {
    gate: FenceGate,
    files: BTreeSet<u64>,
    committed: Vec<u64>,
    /// Files whose commit is rejected if it still arrives.
    aborted: BTreeSet<u64>,
}

struct Writer {
    locker: Locker,
    table: SimStore<Table>,
    buggy: bool,
}

impl Writer {
    async fn append(&self) -> Option<()> {
        let guard = self.locker.lock("table").keep_alive().await.ok()?;
        let fence = guard.fence();
        let file = fence.token.get();
        let admit = move |table: &mut Table| table.gate.admit(fence) == Admission::Admitted;

        let head = move |table: &mut Table| admit(table).then_some(table.committed.len());
        let version = self.table.try_access("head", head).await.ok()??;
        self.table.try_access("upload", move |table| table.files.insert(file)).await.ok()?;

        let commit = move |table: &mut Table| {
            let is_accepted =
                admit(table) && table.committed.len() == version && !table.aborted.contains(&file);
            table.committed.extend(is_accepted.then_some(file));
            is_accepted
        };
        let is_committed = match self.table.try_access("commit", commit).await {
            Ok(is_committed) => is_committed,
            Err(_) if self.buggy => self.settle(file).await.unwrap_or(false),
            Err(_) => self.settle(file).await?,
        };

        if !is_committed {
            self.table.try_access("discard", move |table| table.files.remove(&file)).await.ok()?;
        }
        is_committed.then_some(())
    }

    /// Returns whether the file is committed, and aborts its commit if it is not.
    async fn settle(&self, file: u64) -> Option<bool> {
        let status = move |table: &mut Table| {
            let is_committed = table.committed.contains(&file);
            table.aborted.extend((!is_committed).then_some(file));
            is_committed
        };
        self.table.try_access("status", status).await.ok()
    }
}

pub(crate) fn harness(buggy: bool) -> Harness<impl Subject<Op = ()>> {
    let start = move |node: Node, table| async move {
        Writer { locker: node.locker_with(Config::default()), table, buggy }
    };
    let request = |writer: Arc<Writer>, ()| async move { writer.append().await };

    let scenario = Scenario::new(Table::default, start, Just(()), request).holds(|end| {
        let Table { files, committed, .. } = end.store;
        let missing = committed.iter().find(|file| !files.contains(file));
        missing.map_or(Ok(()), |file| Err(format!("a committed file is gone: {file}")))
    });
    let points = &["head", "upload", "commit", "status", "discard"];
    Harness::new(scenario).ttl(TTL).points(points)
}

const REPORT: [&str; 3] = ["a committed file is gone", "lose reply of commit", "of status"];

#[test]
fn correct_lake_passes() {
    harness(false).check(seeds());
}

#[test]
fn failed_status_check_after_unknown_commit_is_found() {
    assert_caught(&harness(true), &REPORT);
}

#[test]
fn two_lost_messages_are_tried_under_narrow_settings() {
    assert_caught(&harness(true).clients(1), &REPORT);
    assert_caught(&harness(true).unfenced(), &REPORT);
    assert_caught(&harness(true).kinds(Kinds::Survivable).faults(2), &REPORT);
}

#[test]
fn second_fault_is_omitted_with_a_limit_of_one() {
    harness(true).faults(1).check(200);
}

#[test]
fn second_fault_targets_an_unlisted_point() {
    assert_caught(&harness(true).points(&["head"]), &REPORT);
}

#[test]
fn failure_shrinks_to_two_faults_and_replays() {
    let harness = harness(true);
    let failure = harness.hunt(0, 200).failure.unwrap();
    assert_eq!(failure.after.faults, 2, "{failure}");
    assert!(failure.after.operations < failure.before.operations, "{failure}");

    assert_eq!(harness.run(&failure.case).run.trace, failure.ran.run.trace);

    let again = harness.hunt(failure.case.seed, 1).failure.unwrap();
    assert_eq!(again.case, failure.case);
}
