//! Tests how a report describes a service's misuse of locks.

use leasehold::Locker;
use leasehold_testkit::harness::{End, Failure, Harness, Kinds, Node, SimStore, Subject};
use proptest::strategy::{Just, Strategy};

use super::simulate::{harness, inventory::Inventory, payment::Paying};

/// A bug of a service that increments a counter with a read and a write.
#[derive(Clone, Copy, Debug, PartialEq)]
enum CounterBug {
    NoLock,
    /// Each client locks a different key.
    OwnKey,
    /// Reads under one lease, and writes under the next.
    CarriesOver,
}

impl Subject for CounterBug {
    type Store = u32;
    type Service = (Self, Locker, u32, SimStore<u32>);
    type Op = ();
    type Out = ();

    fn store(&self) -> u32 {
        0
    }

    fn service(&self, node: &Node, store: SimStore<u32>) -> Self::Service {
        (*self, node.locker(), node.number(), store)
    }

    fn operations(&self) -> impl Strategy<Value = ()> {
        Just(())
    }

    async fn call((bug, locker, client, store): &Self::Service, (): ()) -> Option<()> {
        let key = if *bug == Self::OwnKey { format!("count:{client}") } else { "count".to_owned() };
        let mut guard = None;
        if *bug != Self::NoLock {
            guard = Some(locker.acquire(&*key).await.ok()?);
        }

        let count = store.access("read", |count| *count).await;
        if *bug == Self::CarriesOver {
            drop(guard.take());
            guard = Some(locker.acquire(&*key).await.ok()?);
        }

        store.access("write", move |stored| *stored = count + 1).await;
        drop(guard);
        Some(())
    }

    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        let done = end.outputs().count();
        if done <= *end.store as usize {
            Ok(())
        } else {
            Err(format!("lost: {done} made {}", end.store))
        }
    }
}

fn expect_failure(bug: CounterBug) -> Failure<(), ()> {
    let result = Harness::new(bug).hunt(0, 200);
    *result.failure.unwrap_or_else(|| panic!("{bug:?} is not found"))
}

#[test]
fn report_describes_missing_wrong_and_reacquired_locks() {
    let cases = [
        (CounterBug::NoLock, "accesses were sent without a lease: `read`, `write`."),
        (CounterBug::OwnKey, "used the store at the same time, one under \"count:"),
        (
            CounterBug::CarriesOver,
            "Every access reached the store while its client held a valid lease.",
        ),
    ];

    for (bug, expected) in cases {
        let failure = expect_failure(bug);
        assert!(failure.to_string().contains(expected), "{failure}");
    }
}

#[test]
fn report_and_html_show_late_access_with_server_leases() {
    let hunt = harness(Inventory { fenced: false }).kinds(Kinds::Survivable).hunt(0, 1_000);
    let failure = hunt.failure.expect("the bug is found");

    let text = failure.to_string();
    for part in [
        "'s `write` reached the store ",
        " after its lease on \"stock\" expired (",
        "had been granted \"stock\" by then.",
    ] {
        assert!(text.contains(part), "{part:?} is missing from\n{text}");
    }

    let page = failure.html();
    let steps = [
        "<div id=\"story\"><p>Client ",
        "<th>lock server</th><th>client 2</th><th>client 3</th><th>store</th>",
        ">grants lease 2 on &quot;stock&quot; to client ",
        "<td class=\"wrong\"><code>write</code> for client ",
        " has ended<small>",
        " left<small>",
    ];
    for part in steps {
        assert!(page.contains(part), "{part:?} is missing from the page");
    }
}

#[test]
fn report_gives_advice_for_subject_without_shows() {
    let failure = *harness(Paying { idempotent: false })
        .without_cancellations()
        .hunt(0, 1_000)
        .failure
        .expect("the bug is found");
    assert!(failure.to_string().contains("or use an idempotency key"), "{failure}");
}
