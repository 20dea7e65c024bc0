//! Tests the effect of each fault on the simulated Redis.

use std::{sync::mpsc, time::Duration};

use leasehold::Config;
use leasehold_testkit::harness::{Node, Sim, SimRedis};

use super::{assert_passes, seconds, sim};
use crate::{
    redis_plan_syntax::{LINES, expect_rejection},
    simulation::workloads::plan,
};

/// Runs `sim`, whose fault must start at 5 s. Returns whether a holder kept its lease, and the time
/// from the fault until another key was granted.
fn outcome(sim: &Sim) -> (bool, Duration) {
    let (kept_tx, kept_rx) = mpsc::channel();
    let (granted_tx, granted_rx) = mpsc::channel();

    assert_passes(&sim.run(|node| {
        let kept_tx = kept_tx.clone();
        let granted_tx = granted_tx.clone();
        async move {
            let locker = node.locker();
            let runtime = node.runtime();
            if node.number() == 1 {
                let guard = locker.lock("held").keep_alive().acquire().await.unwrap();
                runtime.sleep(seconds(45)).await;
                kept_tx.send(guard.finish().await.is_ok()).unwrap();
            } else {
                runtime.sleep(Duration::from_millis(5_100)).await;
                let guard = locker.acquire("other").await.unwrap();
                granted_tx.send(Duration::from_nanos(node.true_time().as_nanos())).unwrap();
                guard.finish().await.unwrap();
            }
        }
    }));

    (kept_rx.try_recv().unwrap(), granted_rx.try_recv().unwrap() - seconds(5))
}

#[test]
fn lease_survives_empty_restart_and_grants_resume_in_3_s() {
    let restart = "restart server without data at 5s";

    let (kept, wait) = outcome(&sim(SimRedis::one_server(), restart));
    assert!(kept && (seconds(2)..=seconds(3)).contains(&wait), "{kept}, {wait:?}");

    let (kept, wait) = outcome(&Sim::new(1).ttl(seconds(30)).plan(plan(restart)));
    assert!(!kept && wait >= seconds(59), "in memory: {kept}, {wait:?}");
}

#[test]
fn data_loss_loses_lease_known_only_to_paused_holder() {
    let restart = "restart server without data after grant 1";
    let pause = format!("pause holder for 20s after grant 1; {restart}");

    for (faults, is_granted_twice) in [(restart, false), (&pause, true)] {
        assert_passes(&sim(SimRedis::one_server(), faults).run(move |node| async move {
            if node.number() == 1 {
                let guard = node.locker().acquire("job").await.unwrap();
                node.runtime().sleep(seconds(15)).await;
                let _released = guard.release().await;
            } else {
                node.runtime().sleep(seconds(10)).await;
                let guard = node.locker().try_acquire("job").await.unwrap();
                assert_eq!(guard.is_some(), is_granted_twice);
            }
        }));
    }
}

#[test]
fn a_blocked_holder_keeps_its_lease_and_a_paused_one_loses_it() {
    for (verb, keeps) in [("block", true), ("pause", false)] {
        let fault = format!("{verb} client 1 for 35s at 5s");
        assert_eq!(outcome(&sim(SimRedis::one_server(), &fault)).0, keeps, "{verb}");
    }
}

#[test]
fn unreachable_server_grants_after_the_fault_ends() {
    for fault in [
        "stop server for 4s",
        "stop server silently for 4s",
        "freeze server for 4s",
        "pause server for 4s",
        "isolate server for 4s",
        "partition client 2 for 4s",
        "cut from server to client 2 for 4s",
        "cut between all clients and servers for 4s",
    ] {
        let (kept, wait) = outcome(&sim(SimRedis::one_server(), &format!("{fault} at 5s")));
        assert!(kept && (seconds(4)..seconds(12)).contains(&wait), "{fault}: {kept}, {wait:?}");
    }
}

/// Contends for one key for 12 s, which produces the events that trigger faults.
async fn contend(node: Node) {
    let locker = node.locker_with(Config::default());
    while node.true_time().as_nanos() < 12_000_000_000 {
        let Ok(guard) = locker.acquire("job").await else { continue };
        node.watch(&guard);
        node.point("write").await;
        node.runtime().sleep(seconds(1)).await;
        let _released = guard.release().await;
    }
}

#[test]
fn each_redis_event_triggers_its_fault() {
    let events =
        ["connection", "command", "heartbeat", "reclaim", "handoff", "opening", "promotion"];
    let faults = events.map(|event| format!("slow holder by 1ms for 1ms on {event}")).join(";");
    let failover = "failover server losing 2 operations after grant 3";
    let redis = SimRedis::replicas_behind_one_address();

    assert_passes(&sim(redis, &format!("{failover}; {faults}")).run(contend));
}

#[test]
fn locks_stay_safe_under_each_fault() {
    for line in LINES {
        let redis = if line.contains("slot") { SimRedis::cluster() } else { SimRedis::sentinels() };
        let run = sim(redis, line).run(contend);
        assert!(run.is_ok() && run.coverage.granted > 0, "{line}: {:?}", run.findings);
    }
}

#[test]
fn fault_without_matching_client_is_missed() {
    for line in [
        "disconnect client 3 at 1s",
        "isolate holder for 1s at 0s",
        "cut between server and client 3 for 1s",
        "partition client 3 for 1s",
    ] {
        let run = sim(SimRedis::one_server(), line).run(|node| node.runtime().sleep(seconds(2)));
        assert_eq!(run.missed, plan(line).faults, "{line}");
    }
}

#[test]
fn plan_that_does_not_fit_the_setup_is_rejected() {
    let one = SimRedis::one_server;
    let sentinels = SimRedis::sentinels;
    let last = |word, count| format!("the last {word} of this setup of Redis is `{word} {count}`");
    let no_replica = "this setup of Redis has no replica";

    for (redis, line, reason) in [
        (one(), "stop server 2", &*last("server", 1)),
        (one(), "stop replica 1", no_replica),
        (one(), "freeze old server for 1s", no_replica),
        (one(), "crash client 1 on promotion 1", no_replica),
        (one(), "cut from server to sentinel 1 for 1s", "this setup of Redis has no sentinel"),
        (SimRedis::quorum(), "promote replica of server 2", no_replica),
        (SimRedis::quorum(), "move slot 1 to server 2 for 1s", "only a Cluster has slots"),
        (SimRedis::cluster(), "isolate server 3 + replica 4 for 1s", &last("replica", 3)),
        (sentinels(), "stop sentinel 4", &last("sentinel", 3)),
        (sentinels(), "flush replica 1", "a replica can't be flushed"),
        (sentinels(), "flush sentinel 1", "a Sentinel has no data and no replica"),
    ] {
        let expected = format!("invalid fault plan: {reason}, fault=`{}`", plan(line));
        assert_eq!(expect_rejection(&sim(redis, line)), expected);
    }
}

#[test]
fn failed_renewal_is_not_traced_as_lease_expiry() {
    let sim = sim(SimRedis::one_server(), "stop server for 10s at 5s").clients(1);
    let run = sim.run(async |node| {
        let guard = node.locker().lock("held").keep_alive().acquire().await.unwrap();
        node.runtime().sleep(seconds(25)).await;
        guard.finish().await.unwrap();
    });
    assert_passes(&run);

    let trace = run.trace.to_string();
    assert!(trace.contains("the error `unavailable`") && !trace.contains("had ended"), "{trace}");
}
