//! What the harness makes of services that are simple, wrong in themselves, or strange.

use std::{sync::Arc, time::Duration};

use leasehold::fenced::{Fence, FencedAccess, FencedStore};
use leasehold::{FencingToken, LeaseId, Locker};
use leasehold_memory::FencedMemory;
use leasehold_testkit::{
    harness::{Case, End, Failure, Harness, SimStore, Size, Subject},
    sim::{Choices, FaultPlan, Finding, Node},
};
use proptest::strategy::Strategy;

use super::simulate::{
    harness,
    inventory::{Inventory, Sell},
};

/// A counter with a step for each operation, which needs no lock; or it is wrong in some way.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Counting {
    Right,
    /// The service panics at 3.
    Panics,
    /// The constructor of the service panics.
    PanicsAtFirst,
    /// The judgement panics.
    PanicsAtLast,
    /// The service waits for something that never comes.
    Foreign,
    /// The service never answers.
    Stuck,
    /// The service does not say what it did.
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
        assert!(*self != Self::PanicsAtFirst, "no service today");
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
        Some(count.await).filter(|_| counter.kind != Self::Silent)
    }
    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        assert!(*self != Self::PanicsAtLast, "no judgement today");
        let most: u32 = end.calls.iter().map(|call| call.op).sum();
        let least: u32 =
            end.calls.iter().filter(|call| call.out.is_some()).map(|call| call.op).sum();
        let right = (least..=most).contains(end.store);
        if right { Ok(()) } else { Err(format!("{} of {least}..={most}", end.store)) }
    }
}

fn finding(subject: Counting) -> Finding {
    let failure = Harness::new(subject).hunt(0, 100).failure.expect("something is wrong");
    failure.ran.run.finding().unwrap().clone()
}

#[test]
fn a_service_that_needs_no_lock_passes() {
    assert!(Harness::new(Counting::Right).hunt(0, 1_000).failure.is_none());
}

#[test]
fn a_service_that_cannot_tell_what_it_did_passes() {
    assert!(Harness::new(Counting::Silent).hunt(0, 200).failure.is_none());
}

#[test]
fn a_service_that_panics_is_reported_as_such() {
    let Finding::Panicked { message, .. } = finding(Counting::Panics) else { panic!("no panic") };
    assert!(message.contains("three is too much"), "{message}");
    let failure = Harness::new(Counting::Panics).hunt(0, 100).failure.unwrap();
    assert_eq!((failure.after.faults, failure.after.operations), (0, 1), "{failure}");
    assert_eq!(failure.case.programs.concat(), [3]);
}

#[test]
fn a_constructor_or_a_judgement_that_panics_is_reported_as_such() {
    let Finding::Panicked { message, .. } = finding(Counting::PanicsAtFirst) else { panic!() };
    assert_eq!(message, "no service today");
    let Finding::Unjudged(message) = finding(Counting::PanicsAtLast) else { panic!() };
    assert_eq!(message, "no judgement today");
}

#[test]
fn a_service_that_never_answers_is_reported_as_stuck() {
    assert!(matches!(finding(Counting::Stuck), Finding::Stuck { .. }));
}

#[test]
fn a_service_that_waits_for_something_foreign_is_told_so() {
    let told = finding(Counting::Foreign).to_string();
    assert!(told.contains("did not come within the simulation"), "{told}");
}

#[test]
fn the_page_of_a_broken_service_does_not_blame_its_lock() {
    // The second client is granted the lock while the first one has it.
    let plan =
        "step clock of server by +2 ttl before write 1; pause holder for 0.5 ttl before write 1";
    let programs = vec![vec![Sell], vec![Sell]];
    let case = Case { seed: 0, plan: plan.parse().unwrap(), choices: None, programs };
    let mut ran = harness(Inventory { fenced: true }).run(&case);
    assert_eq!(ran.run.findings, []);
    ran.run.findings.push(Finding::Failed("out of paper".to_owned()));
    let (first, size, command) = (case.clone(), Size::default(), String::new());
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
fn a_client_that_crashes_gets_no_answer_and_goes_on_with_its_next_operation() {
    let plan: FaultPlan = "crash client 1 for 1 ttl before write 2 of client 1".parse().unwrap();
    let programs = vec![vec![1, 2, 3]];
    let case = Case { seed: 5, plan, choices: None, programs };
    let tried = Harness::new(Counting::Right).run(&case);
    assert!(tried.run.is_ok(), "{:?}", tried.run.findings);
    let outs: Vec<_> = tried.calls.iter().map(|call| (call.op, call.out)).collect();
    assert_eq!(outs, [(1, Some(1)), (2, None), (3, Some(4))]);
    assert_eq!(tried.calls[1].to, None);
}

/// Leads in the background for as long as it can.
struct Leading;

impl Subject for Leading {
    type Store = ();
    type Service = Locker;
    type Op = ();
    type Out = ();

    fn store(&self) {}
    fn service(&self, node: &Node, _: SimStore<()>) -> Locker {
        let (locker, runtime) = (node.locker(), node.runtime().clone());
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
fn a_service_that_leads_in_the_background_is_stopped_before_its_leases_are_looked_for() {
    let hunted = Harness::new(Leading).hunt(0, 200);
    assert!(hunted.failure.is_none(), "{}", hunted.failure.unwrap());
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
fn a_fenced_store_behind_points_is_one_and_stops_at_them() {
    let plan = "pause holder for 1 ttl before write 1 of client 1".parse().unwrap();
    let programs = vec![vec![3], vec![4]];
    let tried = Harness::new(Fenced).run(&Case { seed: 0, plan, choices: None, programs });
    assert!(tried.run.is_ok(), "{:?}", tried.run.findings);
    let outs: Vec<_> = tried.calls.iter().map(|call| (call.op, call.out)).collect();
    assert_eq!(outs, [(3, Some(false)), (4, Some(true))]);
    assert!(tried.run.trace.to_string().contains("reaches `remove`"));
}

#[test]
fn a_server_whose_clock_is_set_a_ttl_ahead_at_a_grant_raises_no_alarm() {
    let half = "step clock of server by +0.75 ttl before read 1";
    for plan in ["step clock of server by +1 ttl before read 1", &format!("{half}; {half}")] {
        // No message takes any time, so that the lease is granted, ended and released in one
        // instant.
        let (plan, choices) = (plan.parse().unwrap(), Some(Choices::default()));
        let case = Case { seed: 0, plan, choices, programs: vec![vec![Sell]] };
        let tried = harness(Inventory { fenced: true }).run(&case);
        assert!(tried.run.is_ok(), "{:?}", tried.run.findings);
    }
}

/// Counts, and answers the first two questions in the wrong order.
struct Backwards;

impl Subject for Backwards {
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
        end.linearizable_by(0, |count, (), answer| {
            answer.is_none_or(|answer| *answer == count + 1).then_some(count + 1)
        })
    }
}

#[test]
fn an_order_that_explains_the_answers_must_be_that_of_time() {
    // The plainest choices run the clients in turns.
    let choices = Some(Choices::default());
    let case = |programs| {
        let choices = choices.clone();
        Case { seed: 0, plan: FaultPlan::NONE, choices, programs }
    };
    let after = Harness::new(Backwards).run(&case(vec![vec![(), ()]]));
    let sentence = after.run.finding().unwrap().to_string();
    assert_eq!(sentence, "no order explains () by client 1 -> 2: the state is 0 after nothing");
    let beside = Harness::new(Backwards).run(&case(vec![vec![()], vec![()]]));
    assert!(beside.run.is_ok(), "{:?}", beside.run.findings);
}
