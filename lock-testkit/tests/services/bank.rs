//! Tests a bank whose transfers lock two accounts.

use std::sync::Arc;

use async_trait::async_trait;
use leasehold::Config;
use leasehold_testkit::{
    harness::{Harness, Node, Scenario, SimStore, Subject},
    proptest::sample::select,
};

use crate::{
    TTL, assert_caught,
    code::bank::{Accounts, Bank},
    seeds,
};

struct FakeAccounts(SimStore<[i64; 3]>);

#[async_trait]
impl Accounts for FakeAccounts {
    async fn balance(&self, account: usize) -> i64 {
        self.0.access("read", move |balances| balances[account]).await
    }

    async fn store(&self, [(from, debited), (to, credited)]: [(usize, i64); 2]) {
        self.0
            .access("write", move |balances| (balances[from], balances[to]) = (debited, credited))
            .await;
    }
}

pub(crate) fn harness(buggy: bool) -> Harness<impl Subject<Op = (usize, usize)>> {
    let start = move |node: Node, store| async move {
        let locker = node.locker_with(Config::default());
        Bank { locker, accounts: Arc::new(FakeAccounts(store)), buggy }
    };
    let transfers = select(vec![(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)]);
    let call = |bank: Arc<Bank>, (from, to)| async move { bank.transfer(from, to, 10).await.ok() };

    let bank = Scenario::new(|| [100; 3], start, transfers, call).holds(|end| {
        let sum = end.store.iter().sum::<i64>();
        let failed = end.calls.len() - end.outputs().count();
        let is_valid = sum == 300 && (failed == 0 || end.had_faults());
        is_valid.then_some(()).ok_or(format!("the sum is {sum}, and {failed} transfers failed"))
    });
    Harness::new(bank).ttl(TTL).unfenced()
}

#[test]
fn correct_bank_passes() {
    harness(false).check(seeds());
}

#[test]
fn opposite_lock_order_is_reported_as_a_deadlock() {
    assert_caught(
        &harness(true),
        &["deadlock: client ", "holds \"account:", "waits for \"account:"],
    );
}
