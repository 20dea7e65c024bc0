//! Tests a payment service that retries after it loses its lease.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use leasehold::Config;
use leasehold_testkit::harness::{Harness, Node, Scenario, SimStore, Subject};

use crate::{
    TTL, assert_caught, check_unique,
    code::payment::{Billing, Payments},
    seeds,
};

/// The orders that are marked as paid, and the charges by idempotency key.
struct FakeBilling(SimStore<(Vec<u32>, BTreeMap<String, u32>)>);

#[async_trait]
impl Billing for FakeBilling {
    async fn is_paid(&self, order: u32) -> bool {
        self.0.access("read", move |(paid, _)| paid.contains(&order)).await
    }

    async fn charge(&self, order: u32, key: String) {
        self.0.access("write", move |(_, charges)| charges.insert(key, order)).await;
    }

    async fn mark_paid(&self, order: u32) {
        self.0.access("write", move |(paid, _)| paid.push(order)).await;
    }
}

pub(crate) fn harness(buggy: bool) -> Harness<impl Subject<Op = u32>> {
    let start = move |node: Node, store| async move {
        let locker = node.locker_with(Config::default());
        Payments { locker, billing: Arc::new(FakeBilling(store)), buggy }
    };
    let call = |payments: Arc<Payments>, order| async move { payments.pay(order).await.ok() };

    let payments = Scenario::new(Default::default, start, 0..2_u32, call)
        .holds(|end| check_unique(&end.store.1.values().copied().collect::<Vec<_>>()));
    Harness::new(payments).ttl(TTL)
}

#[test]
fn correct_payments_pass_under_all_faults() {
    harness(false).check(seeds());
}

#[test]
fn a_retry_under_a_new_idempotency_key_charges_twice() {
    assert_caught(&harness(true), &["done twice", "lease"]);
}
