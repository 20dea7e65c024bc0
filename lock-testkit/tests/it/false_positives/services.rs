//! Services in the simulator.

use std::time::Duration;

use leasehold::{
    LockKey, Ttl,
    backend::{Acquire, AcquireRequest, TryAcquire},
};
use leasehold_testkit::sim::{Kinds, Node, Sim, generate_plan};

use crate::{searches::seeds, simulation::workloads::plan};

/// What is wrong with the first run of this service that something is wrong with, under plans of
/// every kind.
fn first_alarm<F>(service: fn(Node) -> F) -> Option<String>
where
    F: Future<Output = ()> + Send + 'static,
{
    seeds(1_000).find_map(|seed| {
        let plan = generate_plan(seed, Kinds::All, 3, 4, &["work"]);
        let run = Sim::new(seed).clients(3).plan(plan).run(service);
        run.finding().map(|finding| format!("{finding}\n{}", run.replay))
    })
}

/// Waits for less than the server's clock may be set by.
async fn impatient(node: Node) {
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

/// Campaigns until it has led, whatever it takes.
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
    assert_eq!(first_alarm(impatient), None);
}

#[test]
fn candidates_pass_every_plan() {
    assert_eq!(first_alarm(candidate), None);
}

#[test]
fn a_candidate_whose_request_or_reply_is_lost_leads_in_the_end() {
    for lost in ["lose request of acquire 1", "lose reply of acquire 1"] {
        let run = Sim::new(1).clients(1).plan(plan(lost)).run(candidate);
        assert_eq!(run.findings, [], "{lost}\n{}", run.trace);
        assert_eq!(run.missed, [], "{lost}");
    }
}

/// The server's clock is set while somebody waits: the wait is over on the server before any time
/// has passed.
#[test]
fn a_short_wait_may_end_at_once_when_the_clock_is_set() {
    let set = plan("step clock of server by +20ms at inspect 2");
    let sim = Sim::new(1).clients(1).plan(set).latency(Duration::ZERO).drift_ppm(0);
    let run = sim.run(|node| async move {
        let key = LockKey::new("job").unwrap();
        let ask = || {
            let ttl = Ttl::new(Duration::from_secs(1)).unwrap();
            AcquireRequest::new(key.clone(), node.runtime().lease_id(), ttl)
        };
        let holds = ask();
        let granted = node.backend().try_acquire(&holds).await.unwrap();
        assert!(matches!(granted, TryAcquire::Granted(_)));
        let deadline = node.runtime().now() + Duration::from_millis(5);
        let waits = ask();
        let backend = node.backend();
        let looks = async {
            for _ in 0..3 {
                backend.inspect(&key).await.unwrap();
            }
        };
        let (waited, ()) = futures::join!(backend.acquire(&waits, deadline), looks);
        assert!(matches!(waited, Ok(Acquire::TimedOut(_))), "{waited:?}");
        backend.release(&key, holds.id()).await.unwrap();
    });
    assert_eq!((run.findings, run.missed), (vec![], vec![]), "{}", run.trace);
}

/// The request of the crashed client arrives late, and takes the lease for which the next one
/// waits.
#[test]
fn a_client_that_is_back_before_its_old_request_arrives_leads_in_the_end() {
    let late = "delay request of acquire 1 by 500ms; crash client 1 for 0.1 ttl at 0.01 ttl";
    let run = Sim::new(1).clients(1).plan(plan(late)).run(candidate);
    assert_eq!(run.findings, [], "{}", run.trace);
    assert_eq!(run.missed, []);
}

#[test]
fn a_server_may_lose_its_data_at_the_instant_at_which_its_clock_is_set() {
    let at_once = "restart server without data for 2 ttl before work 1; step clock of server by +2 ttl before work 1";
    let sim = Sim::new(1).clients(1).plan(plan(at_once)).latency(Duration::ZERO);
    let run = sim.run(impatient);
    assert_eq!(run.findings, [], "{}", run.trace);
    assert_eq!(run.missed, []);
}
