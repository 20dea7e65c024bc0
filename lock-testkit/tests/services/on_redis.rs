//! The same services with one more setting: on the real Redis backend.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use leasehold::{Config, Locker};
use leasehold_testkit::{
    harness::{Case, Harness, Node, Scenario, Sim, SimRedis, SimReplay, Subject},
    proptest::strategy::Just,
};

use crate::{TTL, bank, is_caught, mailer, payment, relay, searches, shop};

fn on_one_server<S: Subject>(harness: Harness<S>) -> Harness<S> {
    harness.on_redis(SimRedis::one_server())
}

#[test]
fn a_right_service_passes() {
    let harness = shop::harness(false);
    harness.on_redis(SimRedis::one_server()).check(20);
}

#[test]
fn a_lease_that_runs_out_under_a_waiter_is_not_told_as_forgotten() {
    // The grant reaches the run later than the server has made it.
    let plan = "delay reply of acquire 1 by 200ms".parse().unwrap();
    let case = Case { seed: 0, plan, choices: None, programs: vec![vec![()]; 2] };
    let trace = on_one_server(mailer::harness(true)).run(&case).run.trace.to_string();
    assert!(trace.contains("lease 1 expired") && !trace.contains("dropped by"), "{trace}");
    assert_eq!(trace.matches("considers lease 1 ").count(), 1, "{trace}");
}

#[test]
fn a_wrong_service_is_caught_shrunk_and_repeated_from_its_replay_line() {
    let harness = on_one_server(bank::harness(true));
    let failure = harness.hunt(0, 20).failure.expect("the keys are locked in either order");
    let report = failure.to_string();
    assert!(report.starts_with("deadlock: client "), "{report}");
    assert!(failure.after.operations == 2 && failure.before.operations > 2, "{report}");
    let SimReplay { seed, plan, choices } = failure.ran.run.replay.to_string().parse().unwrap();
    let programs = failure.case.programs.clone();
    let again = harness.run(&Case { seed, plan, choices: Some(choices), programs }).run;
    assert_eq!(again.findings, failure.ran.run.findings);
    assert!(again.trace == failure.ran.run.trace);
}

#[test]
fn other_settings_of_the_simulation_leave_a_service_on_redis() {
    let harness = on_one_server(shop::harness(false)).simulation(Sim::new(0).ttl(TTL));
    let case = Case { plan: "flush server after grant 1".parse().unwrap(), ..harness.case(0) };
    let run = harness.run(&case).run;
    assert_eq!((run.findings, run.missed), (vec![], vec![]));
}

/// A service that tries once for a permit, of which there are plenty.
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
fn requests_begin_when_the_servers_grant() {
    let full = |redis: SimRedis| redis.settings(|config| config.full_quarantine());
    for redis in [SimRedis::sentinels(), full(SimRedis::one_server()), full(SimRedis::cluster())] {
        let harness = Harness::new(permits()).faults(0).on_redis(redis);
        let ran = harness.run(&harness.case(0));
        let is_prompt = |to: u64| to - ran.calls[0].from.at_ns < 500_000_000;
        let granted =
            ran.calls.iter().all(|it| it.out.and(it.to).is_some_and(|to| is_prompt(to.at_ns)));
        assert!(granted && ran.run.is_ok(), "{:?}\n{}", ran.run.findings, ran.run.trace);
    }
}

#[test]
fn a_gap_quotes_the_error_of_the_lock() {
    let gaps = Harness::new(permits()).faults(0).on_redis(SimRedis::quorum()).hunt(0, 1).gaps;
    assert!(
        gaps[0].contains("the error `unsupported`: ") && !gaps[0].contains("`Node`"),
        "{gaps:?}"
    );
}

#[test]
fn five_of_the_eight_plans_of_a_seed_have_a_fault_of_redis() {
    // A check that fails in one run shows the plan of that run.
    let plan_of = |nth| {
        let runs = AtomicU32::new(1);
        let scenario = permits().holds(move |_| {
            if runs.fetch_add(1, Ordering::Relaxed) == nth { Err(String::new()) } else { Ok(()) }
        });
        let harness = Harness::new(scenario).ttl(TTL).clients(1).points(&[]).unfenced();
        on_one_server(harness).hunt(0, 1).failure.map(|it| it.first.plan)
    };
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
    fn the_right_services_pass_on_one_server() {
        on_one_server(bank::harness(false)).check(seeds());
        on_one_server(mailer::harness(false)).check(seeds());
        on_one_server(relay::harness(false)).check(seeds() / 2);
    }

    #[test]
    fn a_service_with_idempotency_keys_and_one_without_pass_on_each_setup() {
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
    fn each_mistake_is_told_as_in_memory() {
        is_caught(&on_one_server(shop::harness(true)), &["done twice", "without a lease"]);
        is_caught(&on_one_server(mailer::harness(true)), &["expired", "`keep_alive()`"]);
        is_caught(&on_one_server(payment::harness(true)), &["done twice", "lease"]);
        is_caught(&on_one_server(relay::harness(true)), &["done twice", "`write`"]);
    }
}
