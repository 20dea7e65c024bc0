//! Tests transfers between two shards, which a journal makes atomic.
//!
//! The bug: the code that completes an interrupted transfer does not fence its writes. It takes one
//! fault to reach that code, and another to make one of its writes late.

use std::sync::Arc;

use leasehold::{
    Config, Locker,
    fenced::{Admission, Fence, FenceGate},
};
use leasehold_testkit::harness::{Harness, Node, Scenario, SimStore, Subject};

use crate::{TTL, assert_caught, seeds};

type Balances = [i64; 2];

#[derive(Debug, Default)]
struct Accounts {
    gate: FenceGate,
    balances: Balances,
    /// The journal: the result of the transfer in progress.
    intent: Option<Balances>,
}

struct Bank {
    locker: Locker,
    store: SimStore<Accounts>,
    buggy: bool,
}

impl Bank {
    async fn transfer(&self, fence: Fence, amount: i64) -> Option<()> {
        let fence = Some(fence);
        if let Some(intent) = self.query("journal.get", fence, |data| data.intent).await? {
            self.write_balances(fence.filter(|_| !self.buggy), intent).await?;
            self.query("journal.put", fence, |data| data.intent = None).await?;
        }

        let [from, to] = self.query("balance.get", fence, |data| data.balances).await?;
        let intent = [from - amount, to + amount];
        self.query("journal.put", fence, move |data| data.intent = Some(intent)).await?;
        self.write_balances(fence, intent).await?;
        self.query("journal.put", fence, |data| data.intent = None).await
    }

    async fn write_balances(&self, fence: Option<Fence>, balances: Balances) -> Option<()> {
        for (shard, balance) in balances.into_iter().enumerate() {
            self.query("balance.put", fence, move |data| data.balances[shard] = balance).await?;
        }
        Some(())
    }

    /// Returns `None` if the fence is stale, or the outcome is unknown.
    async fn query<R: Send + 'static>(
        &self,
        name: &str,
        fence: Option<Fence>,
        statement: impl FnOnce(&mut Accounts) -> R + Send + 'static,
    ) -> Option<R> {
        let fenced = move |data: &mut Accounts| {
            let is_admitted =
                fence.is_none_or(|fence| data.gate.admit(fence) == Admission::Admitted);
            is_admitted.then(|| statement(data))
        };
        self.store.try_access(name, fenced).await.ok()?
    }
}

pub(crate) fn harness(buggy: bool) -> Harness<impl Subject<Op = i64>> {
    let start = move |node: Node, store| async move {
        Bank { locker: node.locker_with(Config::default()), store, buggy }
    };
    let request = |bank: Arc<Bank>, amount| async move {
        let lock = bank.locker.lock("accounts").keep_alive();
        lock.with(async |lease| bank.transfer(lease.fence(), amount).await).await.ok()?
    };

    let scenario = Scenario::new(Accounts::default, start, 1..9_i64, request).holds(|end| {
        let [one, other] = end.store.intent.unwrap_or(end.store.balances);
        if one + other == 0 { Ok(()) } else { Err(format!("the total changed: {one}, {other}")) }
    });
    let points = &["journal.get", "journal.put", "balance.get", "balance.put"];
    Harness::new(scenario).ttl(TTL).points(points)
}

#[test]
fn correct_journal_passes() {
    harness(false).check(seeds());
}

#[test]
fn late_write_of_unfenced_recovery_code_is_found() {
    assert_caught(&harness(true), &["the total changed", "balance.put"]);
}

#[test]
fn second_fault_is_never_a_late_write_under_unfenced() {
    harness(true).unfenced().check(200);
}
