//! Runs unusual but correct services in the simulator.

use std::time::Duration;

use leasehold::{
    LockKey, Ttl,
    backend::{Acquire, AcquireRequest, TryAcquire},
};
use leasehold_selftest::plans::generate_plan;
use leasehold_testkit::harness::{Kinds, Node, Sim};

use crate::{searches::seeds, simulation::workloads::plan};

/// Runs `service` under plans with every kind of fault, and returns the first finding with its
/// replay line.
fn first_finding<F>(service: fn(Node) -> F) -> Option<String>
where
    F: Future<Output = ()> + Send + 'static,
{
    seeds(1_000).find_map(|seed| {
        let plan = generate_plan(seed, Kinds::All, 3, 4, &["work"]);
        let run = Sim::new(seed).clients(3).plan(plan).run(service);
        run.finding().map(|finding| format!("{finding}\n{}", run.replay))
    })
}

/// Uses waits that are shorter than a step of the server's clock can be.
async fn short_waits(node: Node) {
    let locker = node.locker();
    for millis in [1, 2, 5, 20, 100] {
        let waiting = locker.lock("job").wait(Duration::from_millis(millis));
        if let Ok(guard) = waiting.acquire().await {
            node.watch(&guard);
            node.point("work").await;
            let _released = guard.release().await;
        }
    }
}

/// Retries its campaign until it has been the leader once.
async fn candidate(node: Node) {
    let locker = node.locker();
    let election = locker.election("leader");
    loop {
        if let Ok(leadership) = election.campaign().await {
            node.watch(leadership.lease());
            node.point("work").await;
            let _resigned = leadership.resign().await;
            return;
        }
        node.runtime().sleep(Duration::from_millis(50)).await;
    }
}

#[test]
fn short_waits_pass_every_plan() {
    assert_eq!(first_finding(short_waits), None);
}

#[test]
fn candidates_pass_every_plan() {
    assert_eq!(first_finding(candidate), None);
}

#[test]
fn campaign_succeeds_after_lost_request_or_response() {
    for lost in ["lose request of acquire 1", "lose reply of acquire 1"] {
        let run = Sim::new(1).clients(1).plan(plan(lost)).run(candidate);
        assert_eq!(run.findings, [], "{lost}\n{}", run.trace);
        assert_eq!(run.missed, [], "{lost}");
    }
}

/// The step moves the server past the deadline, although no time has passed for the client.
#[test]
fn short_wait_may_time_out_at_once_after_server_clock_step() {
    let clock_step = plan("step clock of server by +20ms at inspect 2");
    let sim = Sim::new(1).clients(1).plan(clock_step).latency(Duration::ZERO).drift_ppm(0);

    let run = sim.run(|node| async move {
        let key = LockKey::new("job").unwrap();
        let request = || {
            let ttl = Ttl::new(Duration::from_secs(1)).unwrap();
            AcquireRequest::new(key.clone(), node.runtime().lease_id(), ttl)
        };

        let holder = request();
        let granted = node.backend().try_acquire(&holder).await.unwrap();
        assert!(matches!(granted, TryAcquire::Granted(_)));

        let deadline = node.runtime().now() + Duration::from_millis(5);
        let waiter = request();
        let backend = node.backend();
        let inspections = async {
            for _ in 0..3 {
                backend.inspect(&key).await.unwrap();
            }
        };
        let (result, ()) = futures::join!(backend.acquire(&waiter, deadline), inspections);
        assert!(matches!(result, Ok(Acquire::TimedOut(_))), "{result:?}");

        backend.release(&key, holder.id()).await.unwrap();
    });

    assert_eq!((run.findings, run.missed), (vec![], vec![]), "{}", run.trace);
}

/// The request from before the crash arrives late, and acquires the lease for which the restarted
/// client waits.
#[test]
fn campaign_succeeds_despite_late_request_from_before_crash() {
    let faults = "delay request of acquire 1 by 500ms; crash client 1 for 0.1 ttl at 0.01 ttl";
    let run = Sim::new(1).clients(1).plan(plan(faults)).run(candidate);
    assert_eq!(run.findings, [], "{}", run.trace);
    assert_eq!(run.missed, []);
}

#[test]
fn simultaneous_data_loss_and_clock_step_cause_no_finding() {
    let faults = "restart server without data for 2 ttl before work 1; step clock of server by +2 ttl before work 1";
    let sim = Sim::new(1).clients(1).plan(plan(faults)).latency(Duration::ZERO);

    let run = sim.run(short_waits);
    assert_eq!(run.findings, [], "{}", run.trace);
    assert_eq!(run.missed, []);
}
