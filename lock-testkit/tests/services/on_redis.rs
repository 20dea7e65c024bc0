//! Tests the sample services with `on_redis`, which runs the real Redis backend in the simulator.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use leasehold::{Config, Locker};
use leasehold_testkit::{
    harness::{Case, Harness, Node, Scenario, Sim, SimRedis, SimReplay, Subject},
    proptest::strategy::Just,
};

use crate::{TTL, assert_caught, bank, mailer, payment, relay, searches, shop};

fn on_one_server<S: Subject>(harness: Harness<S>) -> Harness<S> {
    harness.on_redis(SimRedis::one_server())
}

#[test]
fn correct_service_passes() {
    let harness = shop::harness(false);
    harness.on_redis(SimRedis::one_server()).check(20);
}

#[test]
fn expiry_is_not_traced_as_data_loss() {
    // The simulator sees the grant 200 ms after the server has made it.
    let plan = "delay reply of acquire 1 by 200ms".parse().unwrap();
    let case = Case { seed: 0, plan, choices: None, programs: vec![vec![()]; 2] };

    let trace = on_one_server(mailer::harness(true)).run(&case).run.trace.to_string();
    assert!(trace.contains("lease 1 expired") && !trace.contains("dropped by"), "{trace}");
    assert_eq!(trace.matches("considers lease 1 ").count(), 1, "{trace}");
}

#[test]
fn failure_is_shrunk_and_replays_from_text() {
    let harness = on_one_server(bank::harness(true));

    let failure = harness.hunt(0, 20).failure.expect("the keys are locked in either order");
    let report = failure.to_string();
    assert!(report.starts_with("deadlock: client "), "{report}");
    assert!(failure.after.operations == 2 && failure.before.operations > 2, "{report}");

    let SimReplay { seed, plan, choices } = failure.ran.run.replay.to_string().parse().unwrap();
    let programs = failure.case.programs.clone();
    let replayed = harness.run(&Case { seed, plan, choices: Some(choices), programs }).run;
    assert_eq!(replayed.findings, failure.ran.run.findings);
    assert!(replayed.trace == failure.ran.run.trace);
}

#[test]
fn simulation_settings_do_not_reset_on_redis() {
    let harness = on_one_server(shop::harness(false)).simulation(Sim::new(0).ttl(TTL));
    let case = Case { plan: "flush server after grant 1".parse().unwrap(), ..harness.case(0) };

    let run = harness.run(&case).run;
    assert_eq!((run.findings, run.missed), (vec![], vec![]));
}

/// A service that calls `try_acquire` on a semaphore which always has free permits.
fn permits() -> Scenario<(), Locker, (), ()> {
    let start = |node: Node, _| async move { node.locker_with(Config::default()) };
    Scenario::new(
        || (),
        start,
        Just(()),
        |locker: Arc<Locker>, ()| async move {
            locker.semaphore("pool", 100).try_acquire().await.ok()?.map(drop)
        },
    )
}

#[test]
fn requests_start_after_the_initial_quarantine() {
    let with_full_quarantine = |redis: SimRedis| redis.settings(|config| config.full_quarantine());
    for redis in [
        SimRedis::sentinels(),
        with_full_quarantine(SimRedis::one_server()),
        with_full_quarantine(SimRedis::cluster()),
    ] {
        let harness = Harness::new(permits()).faults(0).on_redis(redis);
        let result = harness.run(&harness.case(0));

        let is_prompt = |end_ns: u64| end_ns - result.calls[0].from.at_ns < 500_000_000;
        let all_granted = result
            .calls
            .iter()
            .all(|call| call.out.and(call.to).is_some_and(|end| is_prompt(end.at_ns)));
        assert!(
            all_granted && result.run.is_ok(),
            "{:?}\n{}",
            result.run.findings,
            result.run.trace
        );
    }
}

#[test]
fn coverage_gap_quotes_the_lock_error() {
    let gaps = Harness::new(permits()).faults(0).on_redis(SimRedis::quorum()).hunt(0, 1).gaps;
    assert!(
        gaps[0].contains("the error `unsupported`: ") && !gaps[0].contains("`Node`"),
        "{gaps:?}"
    );
}

#[test]
fn five_of_eight_plans_per_seed_have_a_redis_fault() {
    // Failing the invariant in the `nth` run reveals that run's plan.
    let plan_of = |nth| {
        let runs = AtomicU32::new(1);
        let scenario = permits().holds(move |_| {
            if runs.fetch_add(1, Ordering::Relaxed) == nth { Err(String::new()) } else { Ok(()) }
        });

        // The service makes no access, and a gap would add plans to the seed.
        let harness = Harness::new(scenario).ttl(TTL).clients(1).points(&[]).unfenced().lenient();
        on_one_server(harness).hunt(0, 1).failure.map(|failure| failure.first.plan)
    };

    // The memory backend panics on a plan with a Redis fault.
    for plan in (4..=8).map(|nth| plan_of(nth).unwrap()) {
        let text = plan.to_string();
        let in_memory = std::panic::catch_unwind(|| Sim::new(0).plan(plan).run(async |_| {}));
        assert!(in_memory.is_err(), "{text}");
    }

    assert_eq!(plan_of(9), None);
}

mod many_seeds {
    use super::*;

    fn seeds() -> u64 {
        searches::seeds(2).end
    }

    #[test]
    fn correct_services_pass_on_one_server() {
        on_one_server(bank::harness(false)).check(seeds());
        on_one_server(mailer::harness(false)).check(seeds());
        on_one_server(relay::harness(false)).check(seeds() / 2);
    }

    #[test]
    fn correct_payments_and_shop_pass_on_each_setup() {
        for redis in [
            SimRedis::one_server().on_plain_keys(),
            SimRedis::replicas_behind_one_address(),
            SimRedis::sentinels(),
            SimRedis::cluster(),
            SimRedis::quorum(),
        ] {
            payment::harness(false).on_redis(redis.clone()).check(seeds());
            shop::harness(false).with_shutdowns().on_redis(redis).check(seeds());
        }
    }

    #[test]
    fn bugs_are_reported_as_on_the_memory_backend() {
        assert_caught(&on_one_server(shop::harness(true)), &["done twice", "without a lease"]);
        assert_caught(&on_one_server(mailer::harness(true)), &["expired", "`keep_alive()`"]);
        assert_caught(&on_one_server(payment::harness(true)), &["done twice", "lease"]);
        assert_caught(&on_one_server(relay::harness(true)), &["done twice", "`write`"]);
    }
}
