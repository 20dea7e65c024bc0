//! Mistakes that need no fault of the lock: timeouts, requests at once, dropped requests,
//! deadlocks.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use leasehold::{Locker, ReentrantScope};
use leasehold_testkit::{
    harness::{Failure, Harness, Scenario, SimStore, Size},
    sim::{FaultPlan, Finding, Kinds, Node, generate_plan},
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
    /// Appends the length of the log to it, which is right only under the lock.
    async fn append(&self) {
        let length = self.log.access("read", |log| log.len()).await;
        self.log.access("write", move |log| log.push(length)).await;
    }
}

type Appending = Scenario<Vec<usize>, Service, (), ()>;

fn scenario<F>(call: fn(Arc<Service>) -> F) -> Appending
where
    F: Future<Output = Option<()>> + Send + 'static,
{
    let start = |node: Node, log| async move {
        let locker = node.locker();
        Service { scope: locker.reentrant(), node, locker, log }
    };
    Scenario::new(Vec::new, start, Just(()), move |service, ()| call(service)).holds(|end| {
        let right = end.store.iter().copied().eq(0..end.store.len());
        if right { Ok(()) } else { Err(format!("twice: {:?}", end.store)) }
    })
}

#[track_caller]
fn expect_report(harness: &Harness<Appending>) -> String {
    harness.hunt(0, 200).failure.expect("the mistake is found").to_string()
}

#[test]
fn a_service_without_fencing_passes_only_as_unfenced_and_is_told_so() {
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
async fn a_write_that_is_repeated_after_a_timeout_is_found() {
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
fn a_scope_that_all_requests_share_is_found_unless_they_never_overlap() {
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
fn work_that_goes_on_when_its_request_is_dropped_is_found_unless_none_is() {
    let harness = Harness::new(scenario(|service| async move {
        let _guard = service.locker.acquire("log").await.ok()?;
        tokio::spawn(async move { service.append().await }).await.ok()
    }));
    let harness = harness.unfenced();
    let report = expect_report(&harness);
    assert!(report.contains("cancel ask") && report.contains("its caller disconnects"), "{report}");
    harness.without_cancellations().check(100);
}

/// The keys of a client: each has one in common with the next client, in a ring of three.
fn ring(service: &Service) -> [String; 2] {
    [0, 1].map(|next| ((service.node.number() + next) % 3).to_string())
}

#[test]
fn a_ring_of_waits_is_a_deadlock_also_if_they_never_end() {
    let harness = Harness::new(scenario(|service| async move {
        let [first, second] = ring(&service);
        let lock = |key| service.locker.lock(key).keep_alive().wait(Duration::from_secs(3_600));
        let _both = (lock(first).await.ok()?, lock(second).await.ok()?);
        Some(())
    }));
    let failure = harness.faults(0).hunt(0, 50).failure.expect("it is found");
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
fn a_short_wait_for_a_second_key_and_a_long_wait_for_a_busy_one_are_no_deadlocks() {
    let harness = Harness::new(scenario(|service| async move {
        let [first, second] = ring(&service);
        let _first = service.locker.lock(first).wait(Duration::from_millis(300)).await.ok()?;
        let _second = service.locker.lock(second).wait(Duration::from_millis(50)).await.ok()?;
        sleep(Duration::from_millis(500)).await;
        Some(())
    }));
    harness.points(&[]).faults(0).check(100);
}

#[test]
fn a_service_whose_leases_are_longer_than_the_plans_think_does_not_pass_as_unfenced() {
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
fn check_names_the_page_that_it_wrote() {
    let harness = Harness::new(scenario(|service| async move {
        service.append().await;
        Some(())
    }));
    let panic = std::panic::catch_unwind(AssertUnwindSafe(|| harness.check(200))).unwrap_err();
    let (_, path) = panic.downcast_ref::<String>().unwrap().rsplit_once("\npage: ").unwrap();
    let page = std::fs::read_to_string(path).unwrap();
    std::fs::remove_file(path).unwrap();
    assert!(page.starts_with("<!doctype html>") && page.contains("twice: "));
}

#[test]
fn plans_with_requests_survive_their_text() {
    let text =
        "overlap ask 1 of client 2 after 10ms; cancel ask 2; delay reply of every-access 1 by 10ms";
    assert_eq!(text.parse::<FaultPlan>().unwrap().to_string(), text);
}

/// Any run can be that of a failure, since the subject may object to anything.
#[test]
fn every_run_can_be_reported() {
    let harness = Harness::new(scenario(|service| async move {
        let keys = ring(&service);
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
        let more = ["overlap ask 1; delay reply of every-access by 0.2 ttl", "cancel ask 2", ""];
        let more: FaultPlan = more[usize::try_from(seed % 3).unwrap()].parse().unwrap();
        case.plan.faults.extend(more.faults);
        case.programs.truncate(usize::try_from(1 + seed % 4).unwrap());
        let mut ran = harness.run(&case);
        ran.run.findings.insert(0, Finding::Failed("wrong".to_owned()));
        let (before, after, command) = (Size::default(), Size::default(), String::new());
        let failure = Failure { first: case.clone(), case, ran, before, after, tried: 0, command };
        let text = failure.to_string();
        // What the story says of late accesses and of those without a lease is in the trace.
        let (late, bare) = (text.contains(" has ended"), text.contains("which holds no lease"));
        assert_eq!(text.contains("` reached the store "), late, "{text}");
        assert_eq!(text.contains(" without a lease"), bare, "{text}");
        assert!(failure.html().contains("id=\"story\""));
    }
}
