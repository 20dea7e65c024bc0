use std::sync::Arc;

use async_trait::async_trait;
use leasehold::Config;
use leasehold_testkit::{
    harness::{Harness, Scenario, SimStore, Subject},
    proptest::strategy::Just,
    sim::Node,
};
use tokio_util::sync::CancellationToken;

use crate::{
    TTL,
    code::relay::{self, Feed},
    is_caught, once_each, seeds,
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

pub(crate) fn harness(wrong: bool) -> Harness<impl Subject<Op = ()>> {
    let start = move |node: Node, store| async move {
        let (locker, stop) = (node.locker_with(Config::default()), CancellationToken::new());
        tokio::spawn(relay::run(locker, Arc::new(FakeFeed(store)), stop.clone(), wrong));
        stop.drop_guard()
    };
    // Nobody asks this service for anything: an operation only lets it run for a while.
    let relay = Scenario::new(Vec::new, start, Just(()), |_, ()| async move {
        tokio::time::sleep(TTL).await;
        Some(())
    });
    Harness::new(relay.holds(|end| once_each(end.store))).ttl(TTL).unfenced()
}

#[test]
fn the_right_relay_passes() {
    // Its runs are long, and each look at the timers of its tasks takes time.
    harness(false).check(seeds() / 5);
}

#[test]
fn a_task_that_outlives_its_leadership_is_found() {
    is_caught(&harness(true), &["done twice", "`write`"]);
}
