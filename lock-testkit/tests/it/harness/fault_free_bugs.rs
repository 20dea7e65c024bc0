//! Tests bugs that need no fault of the lock: timeouts, concurrent requests, cancellations and
//! deadlocks.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use leasehold::{Locker, ReentrantScope};
use leasehold_selftest::plans::generate_plan;
use leasehold_testkit::harness::{
    Failure, FaultPlan, Finding, Harness, Kinds, Node, Scenario, SimStore, Size,
};
use proptest::strategy::Just;
use tokio::time::{sleep, timeout};

use crate::searches::seeds;

struct Service {
    node: Node,
    locker: Locker,
    scope: ReentrantScope,
    log: SimStore<Vec<usize>>,
}

impl Service {
    /// Appends the log's length to the log, which is correct only under the lock.
    async fn append(&self) {
        let length = self.log.access("read", |log| log.len()).await;
        self.log.access("write", move |log| log.push(length)).await;
    }
}

type LogScenario = Scenario<Vec<usize>, Service, (), ()>;

fn scenario<F>(call: fn(Arc<Service>) -> F) -> LogScenario
where
    F: Future<Output = Option<()>> + Send + 'static,
{
    let start = |node: Node, log| async move {
        let locker = node.locker();
        Service { scope: locker.reentrant(), node, locker, log }
    };
    Scenario::new(Vec::new, start, Just(()), move |service, ()| call(service)).holds(|end| {
        let is_sequential = end.store.iter().copied().eq(0..end.store.len());
        if is_sequential { Ok(()) } else { Err(format!("twice: {:?}", end.store)) }
    })
}

#[track_caller]
fn expect_report(harness: &Harness<LogScenario>) -> String {
    harness.hunt(0, 200).failure.expect("the bug is found").to_string()
}

#[test]
fn service_without_fencing_passes_only_as_unfenced() {
    let harness = Harness::new(scenario(|service| async move {
        let _guard = service.locker.acquire("log").await.ok()?;
        service.append().await;
        Some(())
    }));

    let report = expect_report(&harness);
    assert!(report.contains("`Harness::unfenced()`"), "{report}");

    harness.unfenced().check(seeds(200).end);
}

#[tokio::test]
async fn finds_write_retried_after_timeout() {
    let harness = Harness::new(scenario(|service| async move {
        let _guard = service.locker.acquire("log").await.ok()?;
        let length = service.log.access("read", |log| log.len()).await;
        let write = || service.log.access("write", move |log| log.push(length));
        while timeout(Duration::from_millis(200), write()).await.is_err() {}
        Some(())
    }));

    let report = expect_report(&harness.unfenced());
    assert!(report.contains("stopped waiting for the response to its `write`"), "{report}");
}

#[test]
fn finds_shared_reentrant_scope_unless_without_overlaps() {
    let harness = Harness::new(scenario(|service| async move {
        let _guard = service.scope.acquire("log").await.ok()?;
        service.append().await;
        Some(())
    }));
    let harness = harness.faults(0);

    let report = expect_report(&harness);
    assert!(report.contains("served two requests at the same time"), "{report}");

    harness.without_overlaps().check(50);
}

#[test]
fn finds_work_outliving_request_unless_without_cancellations() {
    let harness = Harness::new(scenario(|service| async move {
        let _guard = service.locker.acquire("log").await.ok()?;
        tokio::spawn(async move { service.append().await }).await.ok()
    }));
    let harness = harness.unfenced();

    let report = expect_report(&harness);
    assert!(report.contains("cancel ask") && report.contains("its caller disconnects"), "{report}");

    harness.without_cancellations().check(100);
}

/// Returns a client's two keys. Each of three clients shares one key with the next.
fn ring_keys(service: &Service) -> [String; 2] {
    [0, 1].map(|next| ((service.node.number() + next) % 3).to_string())
}

#[test]
fn cycle_of_long_waits_is_a_deadlock() {
    let harness = Harness::new(scenario(|service| async move {
        let [first, second] = ring_keys(&service);
        let lock = |key| service.locker.lock(key).keep_alive().wait(Duration::from_secs(3_600));
        let _both = (lock(first).await.ok()?, lock(second).await.ok()?);
        Some(())
    }));

    let failure = harness.faults(0).hunt(0, 50).failure.expect("the deadlock is found");
    let Some(Finding::Deadlock { cycle, .. }) = failure.ran.run.finding() else {
        panic!("{failure}")
    };
    assert_eq!(cycle.len(), 3, "{failure}");
    for (wait, next) in cycle.iter().zip(cycle.iter().cycle().skip(1)) {
        assert_eq!((&wait.holds, &wait.wants), (&(wait.client % 3).to_string(), &next.holds));
    }
}

#[test]
fn a_request_that_waits_for_itself_is_a_deadlock() {
    let report = expect_report(&Harness::new(scenario(|service| async move {
        let _outer = service.locker.acquire("log").await.ok()?;
        service.locker.acquire("log").await.ok().map(drop)
    })));

    assert!(report.contains("holds \"log\" and waits for \"log\""), "{report}");
}

#[test]
fn bounded_waits_that_resolve_are_not_deadlocks() {
    let harness = Harness::new(scenario(|service| async move {
        let [first, second] = ring_keys(&service);
        let _first = service.locker.lock(first).wait(Duration::from_millis(300)).await.ok()?;
        let _second = service.locker.lock(second).wait(Duration::from_millis(50)).await.ok()?;
        sleep(Duration::from_millis(500)).await;
        Some(())
    }));

    harness.points(&[]).faults(0).check(100);
}

#[test]
fn unfenced_reports_gap_if_leases_exceed_harness_ttl() {
    let harness = Harness::new(scenario(|service| async move {
        let locker = service.node.locker_with(leasehold::Config::default());
        let _guard = locker.acquire("log").await.ok()?;
        service.append().await;
        Some(())
    }));

    let gaps = harness.unfenced().hunt(0, 3).gaps;
    assert!(gaps.iter().any(|gap| gap.contains("`Harness::ttl`")), "{gaps:?}");
}

#[test]
fn check_prints_path_of_html_report() {
    let harness = Harness::new(scenario(|service| async move {
        service.append().await;
        Some(())
    }));

    let panic = std::panic::catch_unwind(AssertUnwindSafe(|| harness.check(200))).unwrap_err();
    let (report, path) = panic.downcast_ref::<String>().unwrap().rsplit_once("\npage: ").unwrap();
    let page = std::fs::read_to_string(path).unwrap();
    std::fs::remove_file(path).unwrap();
    assert!(page.starts_with("<!doctype html>") && page.contains("twice: "));
    assert!(!report.contains("write_page") && !page.contains("write_page"), "{report}");
}

#[test]
fn overlap_and_cancel_round_trip_through_plan_text() {
    let text =
        "overlap ask 1 of client 2 after 10ms; cancel ask 2; delay reply of every-access 1 by 10ms";
    assert_eq!(text.parse::<FaultPlan>().unwrap().to_string(), text);
}

/// A subject can reject any run, so the report must handle them all.
#[test]
fn failure_summary_matches_the_trace_of_any_run() {
    let harness = Harness::new(scenario(|service| async move {
        let keys = ring_keys(&service);
        service.log.try_access("read", |_| ()).await.ok()?;
        let one = service.locker.acquire(&*keys[0]).await.ok()?;
        let other = service.locker.try_acquire(&*keys[1]).await.ok()?;
        let _late = timeout(Duration::from_millis(300), service.append()).await;
        drop(other);
        if one.finish().await.is_err() {
            service.append().await;
        }
        Some(())
    }));

    for seed in seeds(300) {
        let mut case = harness.case(seed);
        case.plan.faults.extend(generate_plan(seed, Kinds::All, 3, 3, &["read", "write"]).faults);
        let extra = ["overlap ask 1; delay reply of every-access by 0.2 ttl", "cancel ask 2", ""];
        let extra: FaultPlan = extra[usize::try_from(seed % 3).unwrap()].parse().unwrap();
        case.plan.faults.extend(extra.faults);
        case.programs.truncate(usize::try_from(1 + seed % 4).unwrap());

        let mut ran = harness.run(&case);
        ran.run.findings.insert(0, Finding::Failed("wrong".to_owned()));
        let before = Size::default();
        let after = Size::default();
        let command = String::new();
        let failure = Failure { first: case.clone(), case, ran, before, after, tried: 0, command };
        let text = failure.to_string();

        // The summary mentions late accesses, and those without a lease, exactly if the trace has
        // them.
        let late = text.contains(", whose lease ");
        let (summary, trace) = text.split_once("what happened:").unwrap();
        let without_lease = trace.contains(" without a lease");
        let names_late_access = ["` reached the store ", ") reached the store "];
        assert_eq!(names_late_access.iter().any(|part| text.contains(part)), late, "{text}");
        assert_eq!(summary.contains(" without a lease"), without_lease, "{text}");
        assert!(failure.html().contains("id=\"story\""));
    }
}
