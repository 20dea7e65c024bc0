//! Tests that a plan can rely on the first quarantine of one second, in every setup.

use std::time::Duration;

use leasehold_testkit::harness::{Case, Harness, Node, Scenario, SimRedis, SimReplay, SimStore};
use proptest::strategy::Just;

/// Two clients sell a ticket each, without fencing. A sale takes 0.7 TTL. Returns each ticket's
/// number and its time of sale, in quarters of a second.
fn sales(redis: SimRedis, replay: &str) -> Vec<(usize, u64)> {
    let start = |node: Node, sold: SimStore<usize>| async move { (node.locker(), sold) };
    let scenario = Scenario::new(usize::default, start, Just(()), |service, ()| async move {
        let (locker, sold) = &*service;
        let _guard = locker.lock("tickets").without_keep_alive().await.ok()?;
        let number = sold.access("read", |sold| *sold).await;
        locker.runtime().sleep(Duration::from_millis(700)).await;
        sold.access("write", move |sold| *sold = number + 1).await;
        Some(number)
    });

    let SimReplay { seed, plan, choices } = replay.parse().unwrap();
    let case = Case { seed, plan, choices: Some(choices), programs: vec![vec![()]; 2] };
    let calls = Harness::new(scenario).on_redis(redis).run(&case).calls;

    let sales = calls.iter().filter_map(|call| Some((call.out?, call.to?.at_ns / 250_000_000)));
    let mut sales: Vec<_> = sales.collect();
    sales.sort_unstable();
    sales
}

#[test]
fn fault_at_fixed_time_hits_the_first_holder() {
    for redis in [
        SimRedis::one_server(),
        SimRedis::one_server().on_plain_keys(),
        SimRedis::replicas_behind_one_address(),
        SimRedis::sentinels(),
        SimRedis::cluster(),
        SimRedis::quorum(),
    ] {
        let sales = sales(redis.clone(), "seed 1 / pause holder for 2 ttl at 1600ms / ");
        assert_eq!(sales, [(0, 11), (0, 14)], "{redis:?}");
    }
}
