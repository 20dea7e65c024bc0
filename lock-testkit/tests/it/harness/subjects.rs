//! Tests the harness on subjects that are trivial, that panic or hang, or that are otherwise
//! unusual.

use std::{sync::Arc, time::Duration};

use leasehold::fenced::{Fence, FencedAccess, FencedStore};
use leasehold::{FencingToken, LeaseId, Locker};
use leasehold_memory::FencedMemory;
use leasehold_testkit::harness::{
    Case, Choices, End, Failure, FaultPlan, Finding, Harness, Node, SimStore, Size, Subject,
};
use proptest::strategy::Strategy;

use super::simulate::{
    harness,
    inventory::{Inventory, Sell},
};

/// Variants of a service that atomically adds to a counter, and so needs no lock.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Counting {
    Correct,
    /// The service panics if the step is 3.
    Panics,
    PanicsInConstructor,
    /// `holds` panics.
    PanicsInCheck,
    /// The service awaits a future that the simulation can't wake.
    Foreign,
    /// The service sleeps in an endless loop.
    Stuck,
    /// The service returns no output, so each outcome is unknown.
    Silent,
}

pub(crate) struct Counter {
    kind: Counting,
    node: Node,
    count: SimStore<u32>,
    _locker: Locker,
}

impl Subject for Counting {
    type Store = u32;
    type Service = Counter;
    type Op = u32;
    type Out = u32;

    fn store(&self) -> u32 {
        0
    }

    fn service(&self, node: &Node, count: SimStore<u32>) -> Counter {
        assert!(*self != Self::PanicsInConstructor, "no service today");
        Counter { kind: *self, node: node.clone(), count, _locker: node.locker() }
    }

    fn operations(&self) -> impl Strategy<Value = u32> {
        1_u32..4
    }

    async fn call(counter: &Counter, step: u32) -> Option<u32> {
        match counter.kind {
            Self::Panics => assert_ne!(step, 3, "three is too much"),
            Self::Foreign => std::future::pending().await,
            Self::Stuck => loop {
                counter.node.runtime().sleep(Duration::from_secs(1)).await;
            },
            _ => {}
        }

        let count = counter.count.access("write", move |count| {
            *count += step;
            *count
        });
        let count = count.await;
        (counter.kind != Self::Silent).then_some(count)
    }

    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        assert!(*self != Self::PanicsInCheck, "no judgement today");

        let max: u32 = end.calls.iter().map(|call| call.op).sum();
        let min: u32 = end.calls.iter().filter(|call| call.out.is_some()).map(|call| call.op).sum();
        let in_range = (min..=max).contains(end.store);
        if in_range { Ok(()) } else { Err(format!("{} of {min}..={max}", end.store)) }
    }
}

fn expect_finding(subject: Counting) -> Finding {
    let failure = Harness::new(subject).hunt(0, 100).failure.expect("the hunt finds a failure");
    failure.ran.run.finding().unwrap().clone()
}

#[test]
fn a_service_that_needs_no_lock_passes() {
    assert!(Harness::new(Counting::Correct).hunt(0, 1_000).failure.is_none());
}

#[test]
fn service_with_only_unknown_outcomes_passes() {
    assert!(Harness::new(Counting::Silent).hunt(0, 200).failure.is_none());
}

#[test]
fn service_panic_is_reported_and_shrunk() {
    let Finding::Panicked { message, .. } = expect_finding(Counting::Panics) else {
        panic!("no panic")
    };
    assert!(message.contains("three is too much"), "{message}");

    let failure = Harness::new(Counting::Panics).hunt(0, 100).failure.unwrap();
    assert_eq!((failure.after.faults, failure.after.operations), (0, 1), "{failure}");
    assert_eq!(failure.case.programs.concat(), [3]);
}

#[test]
fn panic_in_constructor_or_holds_is_reported() {
    let Finding::Panicked { message, .. } = expect_finding(Counting::PanicsInConstructor) else {
        panic!()
    };
    assert_eq!(message, "no service today");
    let Finding::Unjudged(message) = expect_finding(Counting::PanicsInCheck) else { panic!() };
    assert_eq!(message, "no judgement today");
}

#[test]
fn service_that_never_responds_is_reported_as_stuck() {
    assert!(matches!(expect_finding(Counting::Stuck), Finding::Stuck { .. }));
}

#[test]
fn wait_outside_the_simulation_is_reported() {
    let message = expect_finding(Counting::Foreign).to_string();
    assert!(message.contains("did not come within the simulation"), "{message}");
}

#[test]
fn html_report_does_not_blame_lock_for_service_failure() {
    // The second client is granted the lock while the first one has it.
    let plan =
        "step clock of server by +2 ttl before write 1; pause holder for 0.5 ttl before write 1";
    let programs = vec![vec![Sell], vec![Sell]];
    let case = Case { seed: 0, plan: plan.parse().unwrap(), choices: None, programs };

    let mut ran = harness(Inventory { fenced: true }).run(&case);
    assert_eq!(ran.run.findings, []);

    ran.run.findings.push(Finding::Failed("out of paper".to_owned()));
    let first = case.clone();
    let size = Size::default();
    let command = String::new();
    let failure = Failure { first, case, ran, before: size, after: size, tried: 0, command };

    let page = failure.html();
    assert!(page.contains("out of paper") && page.contains("\"core\":[]"), "{page}");
}

#[test]
#[should_panic(expected = "three is too much")]
fn a_check_panics_with_the_report() {
    Harness::new(Counting::Panics).check(100);
}

#[test]
fn crashed_client_loses_its_response_and_runs_next_operation() {
    let plan: FaultPlan = "crash client 1 for 1 ttl before write 2 of client 1".parse().unwrap();
    let programs = vec![vec![1, 2, 3]];
    let case = Case { seed: 5, plan, choices: None, programs };

    let result = Harness::new(Counting::Correct).run(&case);
    assert!(result.run.is_ok(), "{:?}", result.run.findings);

    let outputs: Vec<_> = result.calls.iter().map(|call| (call.op, call.out)).collect();
    assert_eq!(outputs, [(1, Some(1)), (2, None), (3, Some(4))]);
    assert_eq!(result.calls[1].to, None);
}

/// Leads in the background for as long as it can.
struct BackgroundLeader;

impl Subject for BackgroundLeader {
    type Store = ();
    type Service = Locker;
    type Op = ();
    type Out = ();

    fn store(&self) {}

    fn service(&self, node: &Node, _: SimStore<()>) -> Locker {
        let locker = node.locker();
        let runtime = node.runtime().clone();
        let election = locker.election("scheduler");
        runtime.spawn(Box::pin(async move {
            let _closed = election.run(|_lease| std::future::pending::<()>()).await;
        }));
        locker
    }

    fn operations(&self) -> impl Strategy<Value = ()> {
        proptest::strategy::Just(())
    }

    async fn call(_: &Locker, (): ()) -> Option<()> {
        Some(())
    }

    async fn stop(locker: Locker) {
        let _report = locker.shutdown(Duration::from_secs(1)).await;
    }

    fn holds(&self, _: &End<'_, Self>) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn stop_runs_before_the_check_for_leaked_leases() {
    let result = Harness::new(BackgroundLeader).hunt(0, 200);
    assert!(result.failure.is_none(), "{}", result.failure.unwrap());
}

/// Reads and writes a fenced store under one fence.
struct Fenced;

impl Subject for Fenced {
    type Store = Arc<FencedMemory>;
    type Service = SimStore<Arc<FencedMemory>>;
    type Op = u64;
    type Out = bool;
    const POINTS: &'static [&'static str] = &["read", "write", "remove"];

    fn store(&self) -> Arc<FencedMemory> {
        Arc::default()
    }

    fn service(&self, _: &Node, store: Self::Service) -> Self::Service {
        store
    }

    fn operations(&self) -> impl Strategy<Value = u64> {
        1_u64..9
    }

    async fn call(store: &Self::Service, token: u64) -> Option<bool> {
        let owner = LeaseId::from_bytes([7; 16]);
        let fence = Fence { token: FencingToken::new(token).unwrap(), owner, shared: false };

        let read = store.read("name", fence).await.unwrap();
        let written = store.write("name", fence, b"value").await.unwrap();
        let removed = store.remove("name", fence).await.unwrap();

        let done = [matches!(read, FencedAccess::Done(None)), written == FencedAccess::Done(())];
        Some(done == [true; 2] && removed == FencedAccess::Done(()))
    }

    fn holds(&self, _: &End<'_, Self>) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn sim_store_implements_fenced_store_with_points() {
    let plan = "pause holder for 1 ttl before write 1 of client 1".parse().unwrap();
    let programs = vec![vec![3], vec![4]];

    let result = Harness::new(Fenced).run(&Case { seed: 0, plan, choices: None, programs });
    assert!(result.run.is_ok(), "{:?}", result.run.findings);

    let outputs: Vec<_> = result.calls.iter().map(|call| (call.op, call.out)).collect();
    assert_eq!(outputs, [(3, Some(false)), (4, Some(true))]);
    assert!(result.run.trace.to_string().contains("reaches `remove`"));
}

#[test]
fn server_clock_step_past_ttl_at_grant_causes_no_finding() {
    let half = "step clock of server by +0.75 ttl before read 1";
    for plan in ["step clock of server by +1 ttl before read 1", &format!("{half}; {half}")] {
        // Without latency, the lease is granted, expires and is released in one instant.
        let plan = plan.parse().unwrap();
        let choices = Some(Choices::default());
        let case = Case { seed: 0, plan, choices, programs: vec![vec![Sell]] };

        let result = harness(Inventory { fenced: true }).run(&case);
        assert!(result.run.is_ok(), "{:?}", result.run.findings);
    }
}

/// Returns 2 and then 1, whereas its model counts up from 1.
struct Countdown;

impl Subject for Countdown {
    type Store = u32;
    type Service = SimStore<u32>;
    type Op = ();
    type Out = u32;

    fn store(&self) -> u32 {
        3
    }

    fn service(&self, _: &Node, store: SimStore<u32>) -> SimStore<u32> {
        store
    }

    fn operations(&self) -> impl Strategy<Value = ()> {
        proptest::strategy::Just(())
    }

    async fn call(store: &SimStore<u32>, (): ()) -> Option<u32> {
        let left = store.access("write", |left| {
            *left -= 1;
            *left
        });
        Some(left.await)
    }

    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        end.linearizable_by(0, |count, (), output| {
            output.is_none_or(|output| *output == count + 1).then_some(count + 1)
        })
    }
}

#[test]
fn linearizable_by_respects_real_time_order() {
    // The default choices run the clients in turn.
    let choices = Some(Choices::default());
    let case = |programs| {
        let choices = choices.clone();
        Case { seed: 0, plan: FaultPlan::NONE, choices, programs }
    };

    let sequential = Harness::new(Countdown).run(&case(vec![vec![(), ()]]));
    let message = sequential.run.finding().unwrap().to_string();
    assert_eq!(message, "no order explains () by client 1 -> 2: the state is 0 after nothing");

    let concurrent = Harness::new(Countdown).run(&case(vec![vec![()], vec![()]]));
    assert!(concurrent.run.is_ok(), "{:?}", concurrent.run.findings);
}
