//! Tests that a request to the store takes effect even if its sender has crashed or lost its lease.

use leasehold::Locker;
use leasehold_testkit::harness::{
    Case, CaseResult, Choices, End, Finding, Harness, Kinds, Node, SimStore, Subject,
};
use proptest::strategy::{Just, Strategy};

/// Issues each number once, under a lock whose loss cancels the work.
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
        locker.lock("numbers").without_keep_alive().with(next).await.ok()
    }

    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        let mut seen = std::collections::BTreeSet::new();
        let duplicate = end.outputs().find(|number| !seen.insert(**number));
        duplicate.map_or(Ok(()), |number| Err(format!("given out twice: {number}")))
    }
}

fn run(plan: &str, programs: Vec<Vec<()>>) -> CaseResult<(), u32> {
    let choices = Some(Choices::default());
    Harness::new(Numbers).run(&Case { seed: 0, plan: plan.parse().unwrap(), choices, programs })
}

#[test]
fn in_flight_write_is_applied_after_lease_loss() {
    let failure = Harness::new(Numbers).kinds(Kinds::Survivable).hunt(0, 1_000).failure;
    let failure = failure.expect("a lock can't cancel a write in flight");
    assert!(failure.sentence().starts_with("given out twice"), "{failure}");
    assert!(failure.case.plan.to_string().contains("delay request of write"), "{failure}");
}

#[test]
fn delayed_request_applies_late_and_delayed_reply_at_once() {
    let late_request = run("delay request of write by 2 ttl", vec![vec![(), ()]]);
    assert_eq!(late_request.calls.iter().map(|call| call.out).collect::<Vec<_>>(), [None, Some(1)]);

    let late_response = run("delay reply of write by 2 ttl", vec![vec![(), ()]]);
    assert_eq!(
        late_response.calls.iter().map(|call| call.out).collect::<Vec<_>>(),
        [None, Some(2)]
    );
}

/// Writes once, without a lock. The write must have been applied when the run ends.
struct SingleWrite {
    disk_is_full: bool,
}

impl Subject for SingleWrite {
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

fn delayed_write_findings(disk_is_full: bool) -> Vec<Finding> {
    let plan = "delay request of write by 5 ttl; crash client 1 at 1 ttl".parse().unwrap();
    let case = Case { seed: 0, plan, choices: None, programs: vec![vec![disk_is_full]] };
    Harness::new(SingleWrite { disk_is_full }).run(&case).run.findings
}

#[test]
fn in_flight_write_is_applied_before_final_check() {
    assert_eq!(delayed_write_findings(false), []);
}

#[test]
fn store_panic_in_delayed_request_is_a_finding() {
    let message = "the disk is full".to_owned();
    assert_eq!(delayed_write_findings(true), [Finding::Panicked { client: 1, message }]);
}

#[test]
fn delay_of_ask_postpones_the_next_request() {
    let result = run("delay request of ask 2 by 2 ttl", vec![vec![(), ()]]);
    assert_eq!(result.calls.iter().map(|call| call.out).collect::<Vec<_>>(), [Some(1), Some(2)]);

    let [first, next] = &result.calls[..] else { panic!("{:?}", result.calls) };
    assert_eq!(next.from.at_ns - first.to.unwrap().at_ns, 2_000_000_000);
}

/// Writes once with `try_access`, and returns whether it got a response. The field is the expected
/// number of applied writes.
struct FallibleWrite(u32);

impl Subject for FallibleWrite {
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
fn try_access_is_applied_if_only_its_response_is_lost() {
    for (plan, written, acknowledged) in [
        ("lose request of write", 0, false),
        ("lose reply of write", 1, false),
        ("nothing", 1, true),
    ] {
        let case =
            Case { seed: 0, plan: plan.parse().unwrap(), choices: None, programs: vec![vec![()]] };
        let result = Harness::new(FallibleWrite(written)).run(&case);
        assert_eq!(
            (result.run.findings, result.calls[0].out),
            (vec![], Some(acknowledged)),
            "{plan}"
        );
    }
}

#[test]
fn infallible_access_ignores_message_loss() {
    let result = run("lose reply of write", vec![vec![()]]);
    assert_eq!((result.calls[0].out, result.run.missed.len()), (Some(1), 1));
}
