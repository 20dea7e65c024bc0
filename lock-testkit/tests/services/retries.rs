//! Tests that the harness finds a blind retry, which repeats a write whose response was lost.

use std::sync::Arc;

use leasehold::{
    Config, Locker,
    fenced::{Admission, FenceGate},
};
#[cfg(feature = "redis")]
use leasehold_testkit::harness::SimRedis;
use leasehold_testkit::{
    harness::{Harness, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};

use crate::{TTL, check_unique};

/// A tenth of the recommended 200 seeds, so that 200 are reliable rather than lucky.
const SEEDS: u64 = 20;

#[derive(Debug, Default)]
struct Orders {
    gate: FenceGate,
    count: u32,
    published: Vec<u32>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Options {
    /// The number of additional reads per request, each with an ID in its name.
    pub(crate) lookups: u32,
    pub(crate) is_idempotent: bool,
}

/// Numbers an order behind a fence, and publishes it with one retry.
async fn place_order(locker: &Locker, store: &SimStore<Orders>, options: Options) -> Option<()> {
    let guard = locker.acquire("orders").await.ok()?;
    let fence = guard.fence();
    let admit = move |orders: &mut Orders| orders.gate.admit(fence) == Admission::Admitted;

    let id = store.access("read", move |orders| admit(orders).then_some(orders.count)).await?;
    for item in 0..options.lookups {
        store.try_access(&format!("GET /orders/{id}/{item}"), |_| ()).await.ok()?;
    }
    store.access("write", move |orders| admit(orders).then(|| orders.count = id + 1)).await?;

    let publish = move |orders: &mut Orders| {
        if !(options.is_idempotent && orders.published.contains(&id)) {
            orders.published.push(id);
        }
    };
    for _ in 0..2 {
        if store.try_access("publish", publish).await.is_ok() {
            return Some(());
        }
    }
    None
}

pub(crate) fn harness(options: Options) -> Harness<impl Subject<Op = ()>> {
    let start = |node: Node, store| async move { (node.locker_with(Config::default()), store) };
    let call = move |service: Arc<(Locker, SimStore<Orders>)>, ()| async move {
        place_order(&service.0, &service.1, options).await
    };

    let scenario = Scenario::new(Orders::default, start, Just(()), call);
    Harness::new(scenario.holds(|end| check_unique(&end.store.published))).ttl(TTL)
}

#[track_caller]
fn assert_retry_is_found(harness: &Harness<impl Subject>) {
    for first_seed in [0, 1_000, 2_000, 3_000] {
        let failure = harness.hunt(first_seed, SEEDS).failure;
        let failure = failure.unwrap_or_else(|| panic!("not found from seed {first_seed}"));

        assert!(failure.sentence().contains("done twice"), "{failure}");
        assert!(failure.case.plan.to_string().contains("lose reply of publish"), "{failure}");
    }
}

#[test]
fn blind_retry_is_found_with_default_points() {
    assert_retry_is_found(&harness(Options::default()));
}

#[test]
fn blind_retry_is_found_with_listed_points() {
    assert_retry_is_found(&harness(Options::default()).points(&["read", "write", "publish"]));
}

#[test]
fn blind_retry_is_found_among_access_names_with_ids() {
    for lookups in [1, 20] {
        assert_retry_is_found(&harness(Options { lookups, ..Options::default() }));
    }
}

#[cfg(feature = "redis")]
#[test]
fn blind_retry_is_found_on_redis() {
    // Runs on Redis are slow, so this uses one request and one seed.
    let harness = harness(Options::default()).clients(1).operations(1);

    let failure = harness.on_redis(SimRedis::one_server()).hunt(0, 1).failure.unwrap();
    assert!(failure.case.plan.to_string().contains("lose reply of publish"), "{failure}");
}

#[test]
fn blind_retry_passes_without_faults() {
    harness(Options::default()).faults(0).check(SEEDS);
}

#[test]
fn idempotent_retry_passes() {
    harness(Options { lookups: 1, is_idempotent: true }).check(SEEDS);
}
