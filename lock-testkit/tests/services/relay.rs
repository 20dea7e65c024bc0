//! Tests a leader that publishes events from a spawned task.

use std::sync::Arc;

use async_trait::async_trait;
use leasehold::Config;
use leasehold_testkit::{
    harness::{Harness, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};
use tokio_util::sync::CancellationToken;

use crate::{
    TTL, assert_caught, check_unique,
    code::relay::{self, Feed},
    seeds,
};

/// The numbers that were published.
struct FakeFeed(SimStore<Vec<u32>>);

#[async_trait]
impl Feed for FakeFeed {
    async fn next_number(&self) -> u32 {
        self.0.access("read", |numbers| numbers.last().map_or(0, |last| last + 1)).await
    }

    async fn publish(&self, number: u32) {
        self.0.access("write", move |numbers| numbers.push(number)).await;
    }
}

pub(crate) fn harness(buggy: bool) -> Harness<impl Subject<Op = ()>> {
    let start = move |node: Node, store| async move {
        let locker = node.locker_with(Config::default());
        let stop = CancellationToken::new();
        tokio::spawn(relay::run(locker, Arc::new(FakeFeed(store)), stop.clone(), buggy));
        stop.drop_guard()
    };

    // This service takes no requests, so an operation only lets it run for one TTL.
    let relay = Scenario::new(Vec::new, start, Just(()), |_, ()| async move {
        tokio::time::sleep(TTL).await;
        Some(())
    });
    Harness::new(relay.holds(|end| check_unique(end.store))).ttl(TTL).unfenced()
}

#[test]
fn correct_relay_passes() {
    // Use fewer seeds, because the relay's runs are long and have many timers.
    harness(false).check(seeds() / 5);
}

#[test]
fn a_task_that_outlives_its_leadership_is_found() {
    assert_caught(&harness(true), &["done twice", "`write`"]);
}
