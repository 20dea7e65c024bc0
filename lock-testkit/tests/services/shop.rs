//! Tests a shop through its axum router.

use std::sync::Arc;

use async_trait::async_trait;
use axum::{body::Body, http::Request};
use leasehold::Config;
use leasehold_testkit::{
    harness::{Harness, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};
use tower::ServiceExt as _;

use crate::{
    TTL, assert_caught, check_unique,
    code::shop::{Shop, Stock, router},
    seeds,
};

/// The stock after each sale.
struct FakeStock(SimStore<Vec<u32>>);

#[async_trait]
impl Stock for FakeStock {
    async fn left(&self, _sku: &str) -> u32 {
        self.0.access("read", |sales| *sales.last().unwrap_or(&5)).await
    }

    async fn sell(&self, _sku: &str, left: u32) {
        self.0.access("write", move |sales| sales.push(left)).await;
    }
}

pub(crate) fn harness(buggy: bool) -> Harness<impl Subject<Op = &'static str>> {
    let start = move |node: Node, store| async move {
        let locker = node.locker_with(Config::default());
        router(Shop { locker, stock: Arc::new(FakeStock(store)), buggy })
    };

    let shop = Scenario::new(Vec::new, start, Just("/buy/tea"), |router, path| async move {
        let request = Request::post(path).body(Body::empty()).ok()?;
        Some((*router).clone().oneshot(request).await.ok()?.status())
    });
    Harness::new(shop.holds(|end| check_unique(end.store))).ttl(TTL).unfenced()
}

#[test]
fn correct_shop_passes() {
    harness(false).check(seeds());
}

#[test]
fn dropped_guard_is_found_with_and_without_faults() {
    assert_caught(&harness(true), &["done twice", "without a lease"]);

    assert_caught(
        &harness(true).faults(0),
        &["done twice", "without a lease", "No fault happened."],
    );
    harness(false).faults(0).check(50);
}
