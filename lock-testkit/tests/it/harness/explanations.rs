//! Tests that every failure is explained, and that its report points to the source code.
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

/// Drops its guard at once, and stores each sale under a random id. Returns the line of the write.
async fn sell(service: Arc<(Locker, SimStore<Sales>)>, (): ()) -> Option<u32> {
    let (locker, sales) = &*service;
    drop(locker.acquire("tickets").await.ok()?);
    let id = format!("{:016x}", RandomState::new().hash_one(()));
    let number = sales.access("read", |sales| sales.len()).await;
    sales.access("write", move |sales| sales.insert(id, number)).await;
    Some(line!() - 1)
}

/// Hunts for a failure of [`sell`]. `on_duplicate` gets the id of a sale whose number was sold
/// twice.
fn expect_double_sale(
    on_duplicate: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static,
) -> Failure<(), u32> {
    let start = |node: Node, sales| async move { (node.locker(), sales) };
    let scenario = Scenario::new(Sales::new, start, Just(()), sell).holds(move |end| {
        let count = |number| end.store.values().filter(|other| *other == number).count();
        end.store
            .iter()
            .find(|(_, number)| count(*number) > 1)
            .map_or(Ok(()), |sale| on_duplicate(sale.0))
    });

    let failure = *Harness::new(scenario).faults(0).hunt(0, 50).failure.expect("the bug is found");
    assert!(failure.to_string().contains("` without a lease"), "{failure}");
    failure
}

#[test]
fn failure_with_random_ids_is_shrunk_and_names_source_lines() {
    let failure = expect_double_sale(|id| Err(format!("sale {id} has the number of another")));
    assert!(matches!(failure.ran.run.finding(), Some(Finding::Failed(_))), "{failure}");
    assert!(failure.after.operations < failure.before.operations, "{failure}");

    let location = format!("{}:{}", file!(), failure.ran.calls[0].out.unwrap());
    assert!(failure.to_string().contains(&format!("\n  `write` at {location}\n")), "{failure}");
    assert!(failure.html().contains(&format!("<small>{location}</small>")));
    assert!(!failure.ran.run.trace.to_string().contains(file!()));
}

#[test]
fn failure_is_shrunk_even_if_random_ids_look_like_words() {
    let failure = expect_double_sale(|id| {
        let letters: String = id.bytes().map(|byte| char::from(b'a' + byte % 26)).collect();
        Err(format!("sale {letters} has the number of another"))
    });

    assert!(matches!(failure.ran.run.finding(), Some(Finding::Failed(_))), "{failure}");
    assert!(failure.after.operations < failure.before.operations, "{failure}");
}

#[test]
fn dyn_fenced_store_accesses_name_source_lines() {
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
        let expected = format!("`{name}` at {}:{line}\n", file!());
        assert!(failure.to_string().contains(&expected), "{failure}");
    }
}

#[test]
fn unreproducible_failure_and_panicking_check_are_explained() {
    let seen = AtomicBool::new(false);
    let once = expect_double_sale(move |_| {
        seen.swap(true, Ordering::Relaxed).then_some(()).ok_or("twice".into())
    });
    assert_eq!(once.ran.run.finding(), Some(&Finding::Unrepeatable("twice".to_owned())));

    let panicked = expect_double_sale(|_| panic!("twice"));
    assert_eq!(panicked.ran.run.finding(), Some(&Finding::Unjudged("twice".to_owned())));
}

fn expect_failure(harness: &LogHarness, plan: &str, programs: Vec<Vec<()>>) -> Failure<(), ()> {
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
fn html_report_folds_retries_into_one_row() {
    let harness = harness(|service| async move {
        let _guard = service.locker.lock("log").keep_alive().wait_forever().await.ok()?;
        let number = service.read(None).await?;
        sleep(SECOND * 40).await;
        service.write("write", number, None).await
    });

    let failure =
        expect_failure(&harness, "partition holder for 2 ttl after grant", vec![vec![()]; 2]);
    assert!(failure.ran.run.trace.to_string().matches(" is lost").count() > 10, "{failure}");

    let page = failure.html();
    assert_eq!(page.matches(">a message of its renewal is lost<small>").count(), 1);
    assert!(page.contains(" times, until ") && page.matches("<tr id").count() < 35);
}

#[test]
fn report_names_task_that_writes_under_next_requests_lease() {
    let harness = harness(|service| async move {
        let _guard = service.locker.acquire("log").await.ok()?;
        let number = service.read(None).await?;
        let is_first = service.node.true_time().as_nanos() == 0;
        tokio::spawn(async move {
            sleep(SECOND * 2).await;
            service.write("write", number, None).await
        });
        sleep(if is_first { SECOND } else { SECOND * 5 }).await;
        Some(())
    });

    let report = expect_failure(&harness, "nothing", vec![vec![(), ()]]).to_string();
    assert!(report.contains("Client 1's `write` came from a spawned task"), "{report}");
    assert!(!report.contains("Every access reached"), "{report}");
}
