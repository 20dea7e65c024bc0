//! A failure is small, and the same every time.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use leasehold_testkit::{
    harness::{Case, End, Failure, Harness, SimStore, Subject},
    sim::{Choices, Finding, Node},
};
use proptest::strategy::{Just, Strategy};

use super::simulate::{harness, inventory::Inventory, payment::Paying, store::Deposits};

type FailureOf<S> = Failure<<S as Subject>::Op, <S as Subject>::Out>;

fn failure<S: Subject>(harness: &Harness<S>) -> FailureOf<S> {
    *harness.hunt(0, 5_000).failure.expect("broken")
}

/// Every case that is one fault or one operation smaller.
fn smaller<Op: Clone>(case: &Case<Op>) -> Vec<Case<Op>> {
    let mut all = Vec::new();
    for place in 0..case.plan.faults.len() {
        let mut less = case.clone();
        less.plan.faults.remove(place);
        all.push(less);
    }
    for client in 0..case.programs.len() {
        for place in 0..case.programs[client].len() {
            let mut less = case.clone();
            less.programs[client].remove(place);
            all.push(less);
        }
    }
    all
}

fn is_minimal<S: Subject>(subject: S) {
    let harness = harness(subject);
    let failure = failure(&harness);
    let check = |case: &Case<S::Op>| harness.run(case).run.finding().map(Finding::check);
    let wrong = check(&failure.case);
    assert!(wrong.is_some(), "the smallest case fails again");
    assert_eq!(check(&failure.first), wrong, "so does the first");
    for less in smaller(&failure.case) {
        for choices in [Some(Choices::default()), failure.case.choices.clone(), None] {
            let less = Case { choices, ..less.clone() };
            assert_ne!(check(&less), wrong, "{less} is smaller than\n{failure}");
        }
    }
}

#[test]
fn nothing_can_be_left_out_of_the_smallest_case() {
    is_minimal(Inventory { fenced: false });
    is_minimal(Paying { idempotent: false });
    is_minimal(Deposits { fence_reads: false });
}

/// Is always wrong, with a judgement that panics if nobody ever asked for anything.
struct Wrong;

impl Subject for Wrong {
    type Store = ();
    type Service = ();
    type Op = ();
    type Out = ();

    fn store(&self) {}
    fn service(&self, _: &Node, _: SimStore<()>) {}
    fn operations(&self) -> impl Strategy<Value = ()> {
        Just(())
    }
    async fn call((): &(), (): ()) -> Option<()> {
        Some(())
    }
    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        let first = end.calls.first().expect("somebody asks");
        Err(format!("sold for nothing: to client {}", first.client))
    }
}

#[test]
fn a_failure_is_not_made_small_into_another() {
    let failure = failure(&Harness::new(Wrong));
    assert!(failure.sentence().starts_with("sold for nothing"), "{failure}");
    assert_eq!(failure.after.operations, 1);
}

#[test]
fn one_seed_gives_one_result() {
    let texts = [(), ()].map(|()| {
        let failure = failure(&harness(Inventory { fenced: false }));
        format!("{failure}{:?}{}", failure.ran.calls, failure.html())
    });
    assert_eq!(texts[0], texts[1]);
}

/// Answers by a count that outlasts the run.
#[derive(Default)]
struct Moody(Arc<AtomicU32>);

impl Subject for Moody {
    type Store = ();
    type Service = Arc<AtomicU32>;
    type Op = ();
    type Out = u32;

    fn store(&self) {}
    fn service(&self, _: &Node, _: SimStore<()>) -> Arc<AtomicU32> {
        Arc::clone(&self.0)
    }
    fn operations(&self) -> impl Strategy<Value = ()> {
        Just(())
    }
    async fn call(count: &Arc<AtomicU32>, (): ()) -> Option<u32> {
        Some(count.fetch_add(1, Ordering::Relaxed))
    }
    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        if end.outputs().any(|count| *count == 21) {
            Err("out of numbers".to_owned())
        } else {
            Ok(())
        }
    }
}

#[test]
fn a_failure_that_the_seed_does_not_decide_is_told_as_such_and_not_made_small() {
    let failure = failure(&Harness::new(Moody::default()));
    let Some(Finding::Unrepeatable(first)) = failure.ran.run.finding() else { panic!("{failure}") };
    assert_eq!((&**first, failure.tried), ("out of numbers", 0));
    assert!(failure.sentence().contains("`biased;`"), "{failure}");
}

#[test]
fn the_seed_of_a_report_leads_to_the_same_report_at_once() {
    let harness = harness(Deposits { fence_reads: false });
    let found = failure(&harness);
    let again = harness.hunt(found.first.seed, 1).failure.expect("the same plan");
    assert_eq!(again.to_string(), found.to_string());
}

#[test]
fn a_report_says_what_broke_under_which_plan_and_how_to_have_it_again() {
    let harness = harness(Inventory { fenced: false }).command("simulate --seed {seed}");
    let failure = failure(&harness);
    let report = failure.to_string();
    let seed = failure.first.seed;
    let parts = [
        "oversold: 3 of 2".to_owned(),
        format!("plan: {}", failure.case.plan),
        "client 2 requests: Sell\nclient 3 requests: Sell, Sell".to_owned(),
        "request `Sell` returns `Sold`".to_owned(),
        format!("fault: {}", failure.case.plan.faults[1]),
        format!("choices: Some(\"{}\".parse().unwrap()),", failure.case.choices.clone().unwrap()),
        "programs: vec![vec![], vec![Sell], vec![Sell, Sell]],".to_owned(),
        format!("seed: {seed}"),
        format!("again: simulate --seed {seed}"),
    ];
    for part in parts {
        assert!(report.contains(&part), "{part:?} is missing from\n{report}");
    }
    let page = failure.html();
    for part in ["oversold: 3 of 2", "simulate --seed", "\"faults\":[{", "violation"] {
        assert!(page.contains(part), "{part:?} is missing from the page");
    }
}
