//! The report says in plain words what a service did wrong with its locks.

use leasehold::Locker;
use leasehold_testkit::{
    harness::{End, Failure, Harness, SimStore, Subject},
    sim::{Kinds, Node},
};
use proptest::strategy::{Just, Strategy};

use super::simulate::{harness, inventory::Inventory, payment::Paying};

/// Counts up by reading and writing, with one mistake.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Mistake {
    NoLock,
    /// Each client locks another key.
    OwnKey,
    /// What it read under one lease it writes under the next.
    CarriesOver,
}

impl Subject for Mistake {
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
    async fn call((mistake, locker, client, store): &Self::Service, (): ()) -> Option<()> {
        let key =
            if *mistake == Self::OwnKey { format!("count:{client}") } else { "count".to_owned() };
        let mut guard = None;
        if *mistake != Self::NoLock {
            guard = Some(locker.acquire(&*key).await.ok()?);
        }
        let count = store.access("read", |count| *count).await;
        if *mistake == Self::CarriesOver {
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

fn failure(mistake: Mistake) -> Failure<(), ()> {
    let hunted = Harness::new(mistake).hunt(0, 200);
    *hunted.failure.unwrap_or_else(|| panic!("{mistake:?} is not found"))
}

#[test]
fn work_without_a_lock_or_under_another_one_or_across_two_is_named_in_the_report() {
    let mistakes = [
        (Mistake::NoLock, "accesses were sent without a lease: `read`, `write`."),
        (Mistake::OwnKey, "used the store at the same time, one under \"count:"),
        (
            Mistake::CarriesOver,
            "Every access reached the store while its client held a valid lease.",
        ),
    ];
    for (mistake, sentence) in mistakes {
        let failure = failure(mistake);
        assert!(failure.to_string().contains(sentence), "{failure}");
    }
}

#[test]
fn the_page_shows_the_access_that_came_too_late_beside_the_leases_of_the_server() {
    let hunt = harness(Inventory { fenced: false }).kinds(Kinds::Survivable).hunt(0, 1_000);
    let failure = hunt.failure.expect("broken");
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
        "<p id=\"story\">Client ",
        "<th>lock server</th><th>client 2</th><th>client 3</th><th>store</th>",
        ">grants lease 2 on &quot;stock&quot; to client ",
        "<td class=\"wrong\">`write` for client ",
        " has ended: ",
        " left<small>",
    ];
    for part in steps {
        assert!(page.contains(part), "{part:?} is missing from the page");
    }
}

#[test]
fn a_store_that_shows_nothing_is_told_of_too() {
    let failure = *harness(Paying { idempotent: false })
        .without_cancellations()
        .hunt(0, 1_000)
        .failure
        .expect("broken");
    assert!(failure.to_string().contains("or use an idempotency key"), "{failure}");
}
