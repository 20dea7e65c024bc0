//! Each setup, and the settings of the backend.

use leasehold::{Config, ErrorKind};
use leasehold_testkit::{
    harness::{Node, SimRedis, SimReplay},
    sim::Storm,
};

use super::{assert_passes, seconds, sim};
use crate::{redis_plan_syntax::expect_rejection, simulation::workloads::transcript};

fn setups() -> [SimRedis; 6] {
    [
        SimRedis::one_server(),
        SimRedis::replicas_behind_one_address(),
        SimRedis::sentinels(),
        SimRedis::cluster(),
        SimRedis::quorum(),
        SimRedis::one_server().on_plain_keys(),
    ]
}

/// Holds one key for four seconds, after or before the other client.
async fn take_turns(node: Node) {
    let locker = node.locker_with(Config::default());
    let guard = locker.lock("job").wait(seconds(60)).acquire().await.unwrap();
    node.watch(&guard);
    node.runtime().sleep(seconds(4)).await;
    guard.finish().await.unwrap();
}

#[test]
fn on_each_setup_a_holder_and_a_waiter_outlive_lost_data() {
    for redis in setups() {
        for fault in ["restart server without data", "failover server losing 2 operations"] {
            let run = sim(redis.clone(), &format!("{fault} after grant 1")).run(take_turns);
            assert_passes(&run);
            assert_eq!(run.coverage.granted, 2, "{redis:?}");
        }
    }
}

#[test]
fn on_each_setup_a_client_is_healthy_and_its_first_try_is_granted() {
    for redis in setups() {
        // This locker's operations time out long before the first quarantine ends.
        assert_passes(&sim(redis, "").ttl(seconds(1)).run(async |node| {
            let locker = node.locker();
            let guard = locker.try_acquire(format!("key {}", node.number())).await.unwrap();
            guard.unwrap().finish().await.unwrap();
            locker.health().await.unwrap();
        }));
    }
}

#[test]
fn on_each_setup_a_seed_and_its_replay_line_give_one_trace() {
    for redis in setups() {
        let faults = "restart server without data after grant 1; disconnect client 2 at 3s";
        let sim = sim(redis.clone(), faults).storm(Storm::MIXED);
        let run = sim.run(take_turns);
        assert!(transcript(&sim.run(take_turns)) == transcript(&run), "{redis:?}");
        let replay: SimReplay = run.replay.to_string().parse().unwrap();
        let again = |replay| transcript(&sim.clone().again(replay).run(take_turns));
        assert!(again(replay.clone()) == transcript(&run), "{redis:?}");
        let other = sim.clone().again(SimReplay { seed: 2, ..replay }).run(take_turns);
        assert!(other.trace != run.trace, "{redis:?}");
    }
}

#[test]
fn only_sentinels_and_a_cluster_replace_a_dead_primary_by_themselves() {
    for (redis, is_replaced) in [
        (SimRedis::sentinels(), true),
        (SimRedis::cluster(), true),
        (SimRedis::replicas_behind_one_address(), false),
    ] {
        assert_passes(&sim(redis, "stop server for 100s after grant 1").clients(1).run(
            move |node| async move {
                let locker = node.locker_with(Config::default());
                let guard = locker.acquire("job").await.unwrap();
                node.runtime().sleep(seconds(20)).await;
                assert_eq!(locker.inspect("job").await.is_ok(), is_replaced);
                drop(guard);
            },
        ));
    }
}

#[test]
fn a_quorum_grants_while_one_server_is_down_but_not_while_two_are() {
    let one = "stop server 1 for 20s at 3s";
    for (faults, grants) in [(one, true), (&format!("{one}; stop server 3 for 20s at 3s"), false)] {
        assert_passes(&sim(SimRedis::quorum(), faults).clients(1).run(move |node| async move {
            node.runtime().sleep(seconds(4)).await;
            let granted = node.locker_with(Config::default()).acquire("job").await;
            assert_eq!(granted.is_ok(), grants);
        }));
    }
}

#[test]
fn plain_keys_refuse_a_read_lock_as_in_production() {
    let plain = SimRedis::one_server().on_plain_keys();
    for (redis, refusal) in [(SimRedis::one_server(), None), (plain, Some(ErrorKind::Unsupported))]
    {
        assert_passes(&sim(redis, "").run(move |node| async move {
            let granted = node.locker().read("job").acquire().await;
            assert_eq!(granted.err().map(|error| error.kind()), refusal);
        }));
    }
}

#[test]
fn the_settings_reach_the_backend() {
    let redis = SimRedis::one_server().settings(|config| config.full_quarantine());
    assert_passes(&sim(redis, "").clients(1).run(async |node| {
        let guard = node.locker().lock("job").acquire().await.unwrap();
        assert_eq!(node.true_time().as_nanos() / 1_000_000_000, 73);
        guard.finish().await.unwrap();
    }));
}

#[test]
fn settings_out_of_bounds_are_refused_with_the_error_of_the_backend() {
    let redis = SimRedis::one_server().settings(|config| config.lanes(0));
    let message = expect_rejection(&sim(redis, ""));
    assert!(message.starts_with("invalid settings of the simulated Redis: "), "{message}");
    assert!(message.contains("lanes") && message.ends_with("value=`0`"), "{message}");
}
