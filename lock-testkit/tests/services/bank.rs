use std::sync::Arc;

use async_trait::async_trait;
use leasehold::Config;
use leasehold_testkit::{
    harness::{Harness, Scenario, SimStore, Subject},
    proptest::sample::select,
    sim::Node,
};

use crate::{
    TTL,
    code::bank::{Accounts, Bank},
    is_caught, seeds,
};

struct FakeAccounts(SimStore<[i64; 3]>);

#[async_trait]
impl Accounts for FakeAccounts {
    async fn balance(&self, account: usize) -> i64 {
        self.0.access("read", move |all| all[account]).await
    }
    async fn store(&self, [(one, a), (other, b)]: [(usize, i64); 2]) {
        self.0.access("write", move |all| (all[one], all[other]) = (a, b)).await;
    }
}

pub(crate) fn harness(wrong: bool) -> Harness<impl Subject<Op = (usize, usize)>> {
    let start = move |node: Node, store| async move {
        let locker = node.locker_with(Config::default());
        Bank { locker, accounts: Arc::new(FakeAccounts(store)), wrong }
    };
    let transfers = select(vec![(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)]);
    let call = |bank: Arc<Bank>, (from, to)| async move { bank.transfer(from, to, 10).await.ok() };
    let bank = Scenario::new(|| [100; 3], start, transfers, call).holds(|end| {
        let (sum, failed) =
            (end.store.iter().sum::<i64>(), end.calls.len() - end.outputs().count());
        let right = sum == 300 && (failed == 0 || end.had_faults());
        right.then_some(()).ok_or(format!("the sum is {sum}, and {failed} transfers failed"))
    });
    Harness::new(bank).ttl(TTL).unfenced()
}

#[test]
fn the_right_bank_passes() {
    harness(false).check(seeds());
}

#[test]
fn locks_in_opposite_orders_are_a_deadlock_with_its_keys() {
    is_caught(&harness(true), &["deadlock: client ", "holds \"account:", "waits for \"account:"]);
}
