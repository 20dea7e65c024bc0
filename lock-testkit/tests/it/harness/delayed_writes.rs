//! What was sent to a store takes effect, whatever has become of who sent it.

use leasehold::Locker;
use leasehold_testkit::{
    harness::{Case, CaseResult, End, Harness, SimStore, Subject},
    sim::{Choices, Finding, Kinds, Node},
};
use proptest::strategy::{Just, Strategy};

/// Gives every number out once, under a lock that stops the work when it is lost.
struct Numbers;

struct Dispenser {
    locker: Locker,
    last: SimStore<u32>,
}

impl Subject for Numbers {
    type Store = u32;
    type Service = Dispenser;
    type Op = ();
    type Out = u32;

    fn store(&self) -> u32 {
        0
    }
    fn service(&self, node: &Node, last: SimStore<u32>) -> Dispenser {
        Dispenser { locker: node.locker(), last }
    }
    fn operations(&self) -> impl Strategy<Value = ()> {
        Just(())
    }
    async fn call(Dispenser { locker, last }: &Dispenser, (): ()) -> Option<u32> {
        let next = async |_lease| {
            let number = last.access("read", |last| *last + 1).await;
            last.access("write", move |last| *last = number).await;
            number
        };
        locker.with("numbers", next).await.ok()
    }
    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        let mut seen = std::collections::BTreeSet::new();
        let twice = end.outputs().find(|number| !seen.insert(**number));
        twice.map_or(Ok(()), |number| Err(format!("given out twice: {number}")))
    }
}

fn run(plan: &str, programs: Vec<Vec<()>>) -> CaseResult<(), u32> {
    let choices = Some(Choices::default());
    Harness::new(Numbers).run(&Case { seed: 0, plan: plan.parse().unwrap(), choices, programs })
}

#[test]
fn a_write_that_is_on_its_way_when_the_lease_is_lost_still_lands() {
    let failure = Harness::new(Numbers).kinds(Kinds::Survivable).hunt(0, 1_000).failure;
    let failure = failure.expect("no lock can take a write back");
    assert!(failure.sentence().starts_with("given out twice"), "{failure}");
    assert!(failure.case.plan.to_string().contains("delay request of write"), "{failure}");
}

#[test]
fn a_delayed_request_takes_effect_late_and_a_delayed_reply_at_once() {
    let late = run("delay request of write by 2 ttl", vec![vec![(), ()]]);
    assert_eq!(late.calls.iter().map(|call| call.out).collect::<Vec<_>>(), [None, Some(1)]);
    let heard_late = run("delay reply of write by 2 ttl", vec![vec![(), ()]]);
    assert_eq!(heard_late.calls.iter().map(|call| call.out).collect::<Vec<_>>(), [None, Some(2)]);
}

/// Writes once, without a lock: every write must have arrived in the end.
struct Writing {
    disk_is_full: bool,
}

impl Subject for Writing {
    type Store = u32;
    type Service = SimStore<u32>;
    type Op = bool;
    type Out = ();

    fn store(&self) -> u32 {
        0
    }
    fn service(&self, _: &Node, store: SimStore<u32>) -> SimStore<u32> {
        store
    }
    fn operations(&self) -> impl Strategy<Value = bool> {
        Just(self.disk_is_full)
    }
    async fn call(store: &SimStore<u32>, disk_is_full: bool) -> Option<()> {
        let write = move |count: &mut u32| {
            assert!(!disk_is_full, "the disk is full");
            *count += 1;
        };
        store.access("write", write).await;
        Some(())
    }
    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        let arrived = *end.store == 1 || self.disk_is_full;
        if arrived { Ok(()) } else { Err(format!("written: {}", end.store)) }
    }
}

fn write_late(disk_is_full: bool) -> Vec<Finding> {
    let plan = "delay request of write by 5 ttl; crash client 1 at 1 ttl".parse().unwrap();
    let case = Case { seed: 0, plan, choices: None, programs: vec![vec![disk_is_full]] };
    Harness::new(Writing { disk_is_full }).run(&case).run.findings
}

#[test]
fn what_is_on_its_way_in_the_end_belongs_to_the_data() {
    assert_eq!(write_late(false), []);
}

#[test]
fn a_store_that_panics_at_a_late_request_is_a_finding() {
    let message = "the disk is full".to_owned();
    assert_eq!(write_late(true), [Finding::Panicked { client: 1, message }]);
}

#[test]
fn a_user_may_think_before_the_next_question() {
    let thinks = run("delay request of ask 2 by 2 ttl", vec![vec![(), ()]]);
    assert_eq!(thinks.calls.iter().map(|call| call.out).collect::<Vec<_>>(), [Some(1), Some(2)]);
    let [first, next] = &thinks.calls[..] else { panic!("{:?}", thinks.calls) };
    assert_eq!(next.from.at_ns - first.to.unwrap().at_ns, 2_000_000_000);
}

/// Writes once over a connection that can break, and says whether it heard of it. So many writes
/// must be there in the end.
struct Unsure(u32);

impl Subject for Unsure {
    type Store = u32;
    type Service = SimStore<u32>;
    type Op = ();
    type Out = bool;

    fn store(&self) -> u32 {
        0
    }
    fn service(&self, _: &Node, store: SimStore<u32>) -> SimStore<u32> {
        store
    }
    fn operations(&self) -> impl Strategy<Value = ()> {
        Just(())
    }
    async fn call(store: &SimStore<u32>, (): ()) -> Option<bool> {
        Some(store.try_access("write", |count| *count += 1).await.is_ok())
    }
    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        if *end.store == self.0 { Ok(()) } else { Err(format!("written: {}", end.store)) }
    }
}

#[test]
fn a_lost_request_does_nothing_and_a_lost_answer_leaves_it_done() {
    for (plan, written, heard) in [
        ("lose request of write", 0, false),
        ("lose reply of write", 1, false),
        ("nothing", 1, true),
    ] {
        let case =
            Case { seed: 0, plan: plan.parse().unwrap(), choices: None, programs: vec![vec![()]] };
        let tried = Harness::new(Unsure(written)).run(&case);
        assert_eq!((tried.run.findings, tried.calls[0].out), (vec![], Some(heard)), "{plan}");
    }
}

#[test]
fn an_access_that_can_not_tell_of_a_loss_loses_nothing() {
    let tried = run("lose reply of write", vec![vec![()]]);
    assert_eq!((tried.calls[0].out, tried.run.missed.len()), (Some(1), 1));
}
