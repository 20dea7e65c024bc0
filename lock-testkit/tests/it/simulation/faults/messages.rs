//! What becomes of messages: lost, late, twice, overtaken, or sent into a partition.

use std::{sync::Arc, time::Duration};

use leasehold::ErrorKind;
use leasehold_testkit::sim::Sim;

use super::{Node, Notes, note, plan, request, run_one_client, try_once};

#[test]
fn a_lost_request_does_nothing_and_is_unknown_after_the_timeout() {
    let (run, noted) = run_one_client("lose request of acquire", try_once);
    assert_eq!(noted, ["unavailable Unknown at 200ms"]);
    assert_eq!(run.server.len(), 0);
}

#[test]
fn a_lost_reply_is_unknown_after_the_timeout_and_the_server_has_acted() {
    let (run, noted) = run_one_client("lose reply of acquire", try_once);
    assert_eq!(noted, ["unavailable Unknown at 200ms"]);
    assert_eq!(run.server.len(), 1);
}

#[test]
fn a_delayed_request_arrives_later_than_its_caller_waits() {
    let (run, noted) = run_one_client("delay request of acquire by 300ms", try_once);
    assert_eq!(noted, ["unavailable Unknown at 200ms"]);
    assert_eq!(run.server.operations()[0].invoked.at_ns, 300_000_000);
}

#[test]
fn a_duplicated_request_is_done_twice_and_answered_once() {
    let (run, noted) =
        run_one_client("duplicate request of acquire by 100ms", |node, notes| async move {
            try_once(node.clone(), notes).await;
            node.runtime().sleep(Duration::from_secs(1)).await;
        });
    assert_eq!(noted, ["granted at 0ns"]);
    let times: Vec<_> = run.server.operations().iter().map(|op| op.invoked.at_ns).collect();
    assert_eq!(times, [0, 100_000_000]);
}

/// Sends an acquire and at once, without waiting for its answer, its release.
async fn overtake(node: Node, notes: Notes) {
    let request = request(&node);
    let backend = node.backend();
    let both = futures::future::join(
        backend.try_acquire(&request),
        backend.release(request.key(), request.id()),
    );
    let _both = both.await;
    note(&notes, &node, "done");
}

#[test]
fn a_delayed_request_keeps_its_place_and_a_reordered_one_is_overtaken() {
    let calls = |text: &str| {
        let (run, _) = run_one_client(text, overtake);
        run.server.operations().iter().map(|op| op.call.name()).collect::<Vec<_>>()
    };
    assert_eq!(calls("delay request of acquire by 50ms"), ["try_acquire", "release"]);
    assert_eq!(calls("reorder request of acquire by 50ms"), ["release", "try_acquire"]);
}

#[test]
fn what_is_sent_into_a_partition_is_lost_though_it_would_arrive_after_its_end() {
    let plan = "delay request of acquire by 100ms; partition client 1 for 50ms";
    let (run, noted) = run_one_client(plan, |node, notes| async move {
        node.runtime().sleep(Duration::from_millis(1)).await;
        try_once(node, notes).await;
    });
    assert_eq!(noted, ["unavailable Unknown at 50ms"]);
    assert_eq!(run.server.len(), 0);
}

#[test]
fn no_copy_of_what_is_sent_into_a_partition_gets_out() {
    let plan = "duplicate request of acquire by 100ms; partition client 1 for 50ms";
    let (run, noted) = run_one_client(plan, |node, notes| async move {
        node.runtime().sleep(Duration::from_millis(1)).await;
        try_once(node.clone(), notes).await;
        node.runtime().sleep(Duration::from_secs(1)).await;
    });
    assert_eq!(noted, ["unavailable Unknown at 50ms"]);
    assert_eq!(run.server.len(), 0);
}

#[test]
fn an_answer_that_is_sent_into_a_partition_is_lost_though_it_would_arrive_after_its_end() {
    let sim = Sim::new(1).clients(2).latency(Duration::ZERO).drift_ppm(0);
    let sim = sim.plan(plan(
        "delay reply of acquire 1 of client 2 by 100ms; partition client 2 for 50ms at 80ms",
    ));
    let notes = Notes::default();
    let run = sim.run(|node| {
        let notes = Arc::clone(&notes);
        async move {
            if node.number() == 1 {
                let guard = node.locker().acquire("job").await.unwrap();
                node.runtime().sleep(Duration::from_millis(100)).await;
                let _released = guard.release().await;
                return;
            }
            node.runtime().sleep(Duration::from_millis(1)).await;
            let deadline = node.runtime().now() + Duration::from_secs(1);
            let error = node.backend().acquire(&request(&node), deadline).await.unwrap_err();
            note(&notes, &node, &format!("{:?}", error.effect()));
        }
    });
    assert_eq!(*notes.lock().unwrap(), ["Unknown at 130ms"], "{}", run.trace);
}

#[test]
fn a_copy_of_a_refused_try_that_is_granted_is_no_orphan_of_its_client() {
    let plan = plan("duplicate request of acquire of client 2 by 500ms");
    let run = Sim::new(1).clients(2).latency(Duration::ZERO).plan(plan).run(async |node| {
        if node.number() == 1 {
            let guard = node.locker().acquire("job").await.unwrap();
            node.runtime().sleep(Duration::from_millis(200)).await;
            let _released = guard.release().await;
            return;
        }
        node.runtime().sleep(Duration::from_millis(1)).await;
        assert!(node.locker().try_acquire("job").await.unwrap().is_none());
    });
    let granted = run.server.operations().iter().filter(|op| op.call.name() == "try_acquire");
    assert_eq!(granted.count(), 2, "the copy came");
    assert_eq!(run.findings, []);
}

#[test]
fn a_partition_loses_what_is_sent_and_its_end_breaks_the_calls() {
    let (run, noted) = run_one_client("partition client 1 for 100ms", |node, notes| async move {
        node.runtime().sleep(Duration::from_millis(1)).await;
        try_once(node.clone(), Arc::clone(&notes)).await;
        try_once(node, notes).await;
    });
    assert_eq!(noted, ["unavailable Unknown at 100ms", "granted at 100ms"]);
    assert_eq!(run.server.len(), 1);
}

#[test]
fn a_partition_of_the_server_cuts_everybody_off() {
    let (run, noted) = run_one_client("partition server for 100ms", |node, notes| async move {
        node.runtime().sleep(Duration::from_millis(1)).await;
        try_once(node, notes).await;
    });
    assert_eq!(noted, ["unavailable Unknown at 100ms"]);
    assert_eq!(run.missed, []);
}

#[test]
fn a_revocation_is_told_over_the_network() {
    let (run, noted) = run_one_client("", |node, notes| async move {
        let locker = node.locker();
        let guard = locker.acquire("job").await.unwrap();
        node.watch(&guard);
        locker.revoke("job").await.unwrap();
        let loss = guard.lost().await;
        note(&notes, &node, &loss.to_string());
    });
    assert_eq!(noted, ["the lease was revoked at 0ns"]);
    assert!(run.is_ok(), "{:?}", run.finding());
}

#[test]
fn an_operation_that_the_server_refuses_says_so_through_the_network() {
    let (_, noted) = run_one_client("", |node, notes| async move {
        let request = request(&node);
        let backend = node.backend();
        backend.try_acquire(&request).await.unwrap();
        backend.release(request.key(), request.id()).await.unwrap();
        let again = backend.try_acquire(&request).await.unwrap_err();
        assert_eq!(again.kind(), ErrorKind::IdReused);
        note(&notes, &node, "refused");
    });
    assert_eq!(noted, ["refused at 0ns"]);
}
