//! Tests periodic jobs in the simulator, where each client has its own wall clock.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, UNIX_EPOCH},
};

use leasehold::{Config, Locker, Timestamp};
#[cfg(feature = "redis")]
use leasehold_testkit::harness::SimRedis;
use leasehold_testkit::harness::{Harness, Kinds, Node, Scenario, Sim, SimStore};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{TTL, check_unique};

const PERIOD: Duration = Duration::from_secs(100);

/// Runs a job of 5 s on three clients, for the periods that start at 0 s, 100 s and 200 s.
#[track_caller]
fn assert_each_period_completes_once(sim: Sim, until_done: bool, plan: &str) {
    let completed = Arc::new(Mutex::new(Vec::new()));
    let client = |node: Node| {
        let completed = Arc::clone(&completed);
        async move {
            let stop = CancellationToken::new();
            let job = node.locker_with(Config::default()).job("report", PERIOD).stop_on(&stop);
            let job = if until_done { job.until_done() } else { job };

            let running = job.run(async |lease, start| {
                node.watch(&lease);
                node.point("work").await;
                sleep(Duration::from_secs(5)).await;
                let start = start.duration_since(UNIX_EPOCH);
                start.map(|start| completed.lock().unwrap().push(start.as_secs() % 86_400))
            });

            let stopping = async {
                sleep((Timestamp::ORIGIN + PERIOD * 5 / 2).since(node.true_time())).await;
                stop.cancel();
            };
            tokio::join!(running, stopping).0.unwrap();
        }
    };

    let sim = sim.clients(3).ttl(TTL).clock_offset(Duration::from_secs(2));
    let run = sim.plan(plan.parse().unwrap()).run(client);

    assert_eq!((run.findings, run.missed), (vec![], vec![]), "{plan}");
    assert_eq!(*completed.lock().unwrap(), [0, 100, 200], "{plan}");
}

#[test]
fn once_never_starts_a_run_twice() {
    let start = |node: Node, store| async move { (node.locker_with(Config::default()), store) };
    let call = |host: Arc<(Locker, SimStore<Vec<u32>>)>, id: u32| async move {
        let (locker, store) = &*host;
        let work = |_| store.try_access("write", move |runs| runs.push(id));
        locker.job("report", PERIOD).once(&id.to_string(), work).await.ok().map(drop)
    };
    let harness = || {
        let scenario =
            Scenario::new(Vec::new, start, 1..=3_u32, call).holds(|end| check_unique(end.store));
        Harness::new(scenario).ttl(TTL).kinds(Kinds::Survivable).points(&["write"])
    };

    harness().check(30);

    // These faults of Redis include data loss, and a host that has exited can't restore its mark.
    // A single host runs until the end.
    #[cfg(feature = "redis")]
    {
        harness().on_redis(SimRedis::one_server()).clients(1).check(2);
        harness().on_redis(SimRedis::one_server()).faults(0).check(2);
    }
}

#[test]
fn report_summary_omits_job_marks_but_not_other_keys() {
    let start = |node: Node, store| async move { (node.locker_with(Config::default()), store) };
    let call = |host: Arc<(Locker, SimStore<u32>)>, _: u8| async move {
        let (locker, store) = &*host;
        locker.acquire("export:settings").await.ok()?.finish().await.ok()?;
        let _outcome = locker.job("export", PERIOD).once("7", async |_| anyhow::Ok(())).await;
        store.try_access("write", |orders| *orders += 1).await.ok()
    };
    let scenario = Scenario::new(|| 0, start, 0..1_u8, call).holds(|end| match end.store {
        0 => Ok(()),
        _ => Err("ordered".to_owned()),
    });

    let report = Harness::new(scenario).ttl(TTL).faults(0).hunt(0, 1).failure.unwrap().to_string();

    let (summary, trace) = report.split_once("what happened:").unwrap();
    assert!(!summary.contains("export:7") && trace.contains("export:7"), "{report}");
    assert!(summary.contains(r#"release of "export:settings""#), "{summary}");
    assert!(summary.contains(r#"release of "export""#), "{summary}");
}

#[test]
fn job_survives_faults_and_with_until_done_a_crash() {
    for plan in [
        "restart server with data for 20s at 95s",
        "step clock of client 1 by -150s at 120s",
        "pause client 1 for 130s at 90s",
    ] {
        assert_each_period_completes_once(Sim::new(1), false, plan);
    }

    assert_each_period_completes_once(Sim::new(1), true, "crash holder for 10s before work 2");
}

#[cfg(feature = "redis")]
#[test]
fn mark_survives_host_crash_and_redis_data_loss() {
    // The host that wrote the mark restarts, and tries to run the same period again.
    let plan = "crash holder for 40s before work 2 plus 15s; restart server without data at 130s";
    assert_each_period_completes_once(Sim::new(1).on_redis(SimRedis::one_server()), false, plan);
}

#[cfg(feature = "redis")]
#[test]
fn waiting_host_restores_crashed_hosts_mark_on_redis() {
    let starts = Arc::new(Mutex::new(0));
    let client = |node: Node| {
        let starts = Arc::clone(&starts);
        async move {
            let job = node.locker_with(Config::default()).job("report", PERIOD * 3);
            let running = job.once("1", async |lease| {
                node.watch(&lease);
                *starts.lock().unwrap() += 1;
                node.point("work").await;
                sleep(Duration::from_secs(60)).await;
                Ok::<_, String>(())
            });
            assert_eq!(running.await.unwrap(), leasehold::JobOutcome::DoneElsewhere);
        }
    };

    let plan = "crash holder for 40s before work 1 plus 10s; restart server without data at 20s";
    let sim = Sim::new(1).on_redis(SimRedis::one_server()).clients(2).ttl(TTL);
    let run = sim.plan(plan.parse().unwrap()).run(client);

    assert_eq!((run.findings, run.missed), (vec![], vec![]));
    assert_eq!(*starts.lock().unwrap(), 1);
}

#[cfg(feature = "redis")]
#[test]
fn job_survives_an_outage_on_each_redis_setup() {
    let restart = "restart server without data for 13s at 95s";
    for (redis, until_done, plan) in [
        (SimRedis::one_server().on_plain_keys(), true, restart),
        (SimRedis::one_server().settings(|config| config.full_quarantine()), false, restart),
        (SimRedis::sentinels(), false, "stop server for 60s at 95s"),
        (SimRedis::cluster(), true, "stop server for 60s at 95s"),
    ] {
        assert_each_period_completes_once(Sim::new(1).on_redis(redis), until_done, plan);
    }
}

#[cfg(feature = "redis")]
#[test]
fn job_fails_immediately_as_unsupported_on_a_quorum() {
    let run = Sim::new(1).ttl(TTL).on_redis(SimRedis::quorum()).run(|node: Node| async move {
        let running = node.locker().job("report", PERIOD).run(async |_, _| Err("it ran"));
        let error = futures::FutureExt::now_or_never(running).unwrap().unwrap_err();
        assert_eq!(error.kind(), leasehold::ErrorKind::Unsupported);
    });

    assert_eq!(run.findings, []);
}
