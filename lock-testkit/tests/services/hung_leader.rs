//! Tests the manual's plan for a leader whose work hangs.

use leasehold::Config;
use leasehold_testkit::{
    harness::{Case, Finding, Harness, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};
use tokio::time::{sleep, timeout};

use crate::TTL;

const PLAN: &str = "delay reply of write by 1000 ttl";

#[derive(Debug, Default)]
struct Outbox {
    queued: u32,
    sent: u32,
}

/// Marks the queued messages as sent, until a write times out.
async fn relay(store: &SimStore<Outbox>, has_timeout: bool) {
    loop {
        let write = store.access("write", |outbox| outbox.sent = outbox.queued);
        if !has_timeout {
            write.await;
        } else if timeout(TTL * 2, write).await.is_err() {
            return;
        }
        sleep(TTL / 3).await;
    }
}

/// Queues a message, and waits until the leader has sent it.
async fn send(store: &SimStore<Outbox>) {
    let queue = |outbox: &mut Outbox| {
        outbox.queued += 1;
        outbox.queued
    };
    let number = store.access("queue", queue).await;

    while store.access("read", |outbox| outbox.sent).await < number {
        sleep(TTL / 3).await;
    }
}

fn harness(has_timeout: bool) -> Harness<impl Subject<Op = ()>> {
    let start = move |node: Node, store: SimStore<Outbox>| async move {
        let election = node.locker_with(Config::default()).election("relay");
        let outbox = store.clone();
        tokio::spawn(async move {
            while election.run(async |_lease| relay(&outbox, has_timeout).await).await.is_ok() {}
        });
        store
    };

    let scenario = Scenario::new(Outbox::default, start, Just(()), |store, ()| async move {
        send(&store).await;
        Some(())
    });
    Harness::new(scenario).ttl(TTL)
}

fn hung_write() -> Case<()> {
    Case { seed: 1, plan: PLAN.parse().unwrap(), choices: None, programs: vec![vec![(), ()]; 3] }
}

#[test]
fn manuals_plan_finds_a_leader_without_a_timeout() {
    assert!(include_str!("../../../docs/simulator.md").contains(PLAN));

    let findings = harness(false).run(&hung_write()).run.findings;
    assert!(matches!(findings[..], [Finding::Stuck { .. }]), "{findings:?}");
}

#[test]
fn leader_with_a_timeout_survives_the_manuals_plan() {
    let run = harness(true).run(&hung_write()).run;

    assert_eq!(run.faults.len(), 1);
    assert_eq!(run.findings, []);
}
