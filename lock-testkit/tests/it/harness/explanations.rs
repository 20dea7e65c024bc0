//! Every failure is explained, and its report leads to the code.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use leasehold::{Locker, fenced::FencedStore};
use leasehold_memory::FencedMemory;
use leasehold_testkit::harness::{
    Case, Choices, Failure, Finding, Harness, Node, Scenario, SimStore, Size,
};
use proptest::strategy::Just;
use tokio::time::sleep;

use super::log_service::{LogHarness, harness};

const SECOND: Duration = Duration::from_secs(1);

type Sales = HashMap<String, usize>;

/// Drops its guard at once, and stores each sale under a random id.
async fn sell(service: Arc<(Locker, SimStore<Sales>)>, (): ()) -> Option<u32> {
    let (locker, sales) = &*service;
    drop(locker.acquire("tickets").await.ok()?);
    let id = format!("{:016x}", RandomState::new().hash_one(()));
    let number = sales.access("read", |sales| sales.len()).await;
    sales.access("write", move |sales| sales.insert(id, number)).await;
    Some(line!() - 1)
}

/// The failure of that service. `object` gets the id of a sale whose number was sold twice.
fn sold_twice(
    object: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static,
) -> Failure<(), u32> {
    let start = |node: Node, sales| async move { (node.locker(), sales) };
    let scenario = Scenario::new(Sales::new, start, Just(()), sell).holds(move |end| {
        let count = |number| end.store.values().filter(|other| *other == number).count();
        end.store.iter().find(|(_, number)| count(*number) > 1).map_or(Ok(()), |it| object(it.0))
    });
    let failure = *Harness::new(scenario).faults(0).hunt(0, 50).failure.expect("it is found");
    assert!(failure.to_string().contains("` without a lease"), "{failure}");
    failure
}

#[test]
fn a_failure_with_random_ids_in_a_hash_map_is_shrunk_and_names_its_lines() {
    let failure = sold_twice(|id| Err(format!("sale {id} has the number of another")));
    assert!(matches!(failure.ran.run.finding(), Some(Finding::Failed(_))), "{failure}");
    assert!(failure.after.operations < failure.before.operations, "{failure}");
    let code = format!("{}:{}", file!(), failure.ran.calls[0].out.unwrap());
    assert!(failure.to_string().contains(&format!("\n  `write` at {code}\n")), "{failure}");
    assert!(failure.html().contains(&format!("<small>{code}</small>")));
    assert!(!failure.ran.run.trace.to_string().contains(file!()));
}

#[test]
fn a_failure_is_shrunk_also_if_its_random_ids_look_like_words() {
    let failure = sold_twice(|id| {
        let letters: String = id.bytes().map(|byte| char::from(b'a' + byte % 26)).collect();
        Err(format!("sale {letters} has the number of another"))
    });
    assert!(matches!(failure.ran.run.finding(), Some(Finding::Failed(_))), "{failure}");
    assert!(failure.after.operations < failure.before.operations, "{failure}");
}

#[test]
fn the_accesses_of_a_fenced_store_name_their_lines_also_behind_a_dyn() {
    let start = |node: Node, store: SimStore<Arc<FencedMemory>>| async move {
        (node.locker(), Box::new(store) as Box<dyn FencedStore>)
    };
    let scenario = Scenario::new(Arc::default, start, Just(()), |service, ()| async move {
        let (locker, store) = &*service;
        let guard = locker.acquire("stock").await.ok()?;
        store.read("tea", guard.fence()).await.ok()?.or_lost().ok()?;
        store.write("tea", guard.fence(), b"1").await.ok()?.or_lost().ok()?;
        store.remove("tea", guard.fence()).await.ok()?.or_lost().ok()?;
        Some(line!() - 3)
    });
    let scenario = scenario.holds(|end| end.outputs().try_for_each(|_| Err("sold".to_owned())));
    let failure = Harness::new(scenario).faults(0).hunt(0, 1).failure.unwrap();
    for (line, name) in (failure.ran.calls[0].out.unwrap()..).zip(["read", "write", "remove"]) {
        let words = format!("`{name}` at {}:{line}\n", file!());
        assert!(failure.to_string().contains(&words), "{failure}");
    }
}

#[test]
fn a_failure_that_comes_only_once_or_as_a_panic_of_the_check_is_explained_too() {
    let seen = AtomicBool::new(false);
    let once =
        sold_twice(move |_| seen.swap(true, Ordering::Relaxed).then_some(()).ok_or("twice".into()));
    assert_eq!(once.ran.run.finding(), Some(&Finding::Unrepeatable("twice".to_owned())));
    let panicked = sold_twice(|_| panic!("twice"));
    assert_eq!(panicked.ran.run.finding(), Some(&Finding::Unjudged("twice".to_owned())));
}

fn failure(harness: &LogHarness, plan: &str, programs: Vec<Vec<()>>) -> Failure<(), ()> {
    let case =
        Case { seed: 0, plan: plan.parse().unwrap(), choices: Some(Choices::default()), programs };
    let ran = harness.run(&case);
    assert!(!ran.run.is_ok(), "{}", ran.run.trace);
    let size = Size::default();
    Failure {
        first: case.clone(),
        case,
        ran,
        before: size,
        after: size,
        tried: 0,
        command: String::new(),
    }
}

#[test]
fn the_page_has_one_row_for_the_retries_of_a_call() {
    let service = harness(|it| async move {
        let _guard = it.locker.lock("log").keep_alive().wait_forever().await.ok()?;
        let number = it.read(None).await?;
        sleep(SECOND * 40).await;
        it.write("write", number, None).await
    });
    let failure = failure(&service, "partition holder for 2 ttl after grant", vec![vec![()]; 2]);
    assert!(failure.ran.run.trace.to_string().matches(" is lost").count() > 10, "{failure}");
    let page = failure.html();
    assert_eq!(page.matches(">a message of its renewal is lost<small>").count(), 1);
    assert!(page.contains(" times, until ") && page.matches("<tr><th>").count() < 35);
}

#[test]
fn a_task_that_writes_under_the_lease_of_the_next_request_is_pointed_at() {
    let service = harness(|it| async move {
        let _guard = it.locker.acquire("log").await.ok()?;
        let number = it.read(None).await?;
        let is_first = it.node.true_time().as_nanos() == 0;
        tokio::spawn(async move {
            sleep(SECOND * 2).await;
            it.write("write", number, None).await
        });
        sleep(if is_first { SECOND } else { SECOND * 5 }).await;
        Some(())
    });
    let report = failure(&service, "nothing", vec![vec![(), ()]]).to_string();
    assert!(report.contains("Client 1's `write` came from a spawned task"), "{report}");
    assert!(!report.contains("Every access reached"), "{report}");
}
