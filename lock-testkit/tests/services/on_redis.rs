//! The same services with one more setting: on the real Redis backend.

use leasehold_testkit::harness::{Case, Harness, Sim, SimRedis, SimReplay, Subject};

use crate::{TTL, bank, is_caught, mailer, payment, relay, searches, shop};

fn on_one_server<S: Subject>(harness: Harness<S>) -> Harness<S> {
    harness.on_redis(SimRedis::one_server())
}

#[test]
fn a_right_service_passes() {
    let harness = shop::harness(false);
    harness.on_redis(SimRedis::one_server()).check(2);
}

#[test]
fn a_lease_that_runs_out_under_a_waiter_is_not_told_as_forgotten() {
    // The grant reaches the run later than the server has made it.
    let plan = "delay reply of acquire 1 by 200ms".parse().unwrap();
    let case = Case { seed: 0, plan, choices: None, programs: vec![vec![()]; 2] };
    let trace = on_one_server(mailer::harness(true)).run(&case).run.trace.to_string();
    assert!(trace.contains("lease 1 ran out") && !trace.contains("forgotten"), "{trace}");
    assert_eq!(trace.matches("believes in lease 1 ").count(), 1, "{trace}");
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

mod many_seeds {
    use super::*;

    fn seeds() -> u64 {
        searches::seeds(2).end
    }

    #[test]
    fn the_right_services_pass_on_one_server() {
        on_one_server(shop::harness(false)).check(seeds());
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
            shop::harness(false).on_redis(redis).check(seeds());
        }
    }

    #[test]
    fn each_mistake_is_told_as_in_memory() {
        is_caught(&on_one_server(shop::harness(true)), &["done twice", "without a lease"]);
        is_caught(&on_one_server(mailer::harness(true)), &["ran out", "`keep_alive()`"]);
        is_caught(&on_one_server(payment::harness(true)), &["done twice", "lease"]);
        is_caught(&on_one_server(relay::harness(true)), &["done twice", "`write`"]);
    }
}
