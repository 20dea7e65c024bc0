//! Tests backward steps of the server's clock.

use leasehold::{LockBackend as _, Timestamp, backend::Acquire};
use leasehold_postgres::Severity;

use crate::{
    faults::shifted_clock,
    preflight::findings,
    support::{
        Database, LONG, SECOND, connect, execute, expect_granted, expect_in_time, lenient_config,
        request, wait_for_waiters,
    },
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiter_accepts_offer_made_before_clock_stepped_back() {
    let url = Database::new().url();
    let backend = connect(&url).await;
    let held = request("a", LONG);
    expect_granted(&backend, &held).await;

    // The waiter sends its next request only when the test polls it again.
    let next = request("a", LONG);
    let mut waiting = backend.acquire(&next, Timestamp::MAX);
    assert!(futures::poll!(&mut waiting).is_pending());
    wait_for_waiters(&backend, held.key(), 1).await;

    backend.release(held.key(), held.id()).await.unwrap();
    execute(&url, &shifted_clock(-60)).await;
    let outcome = expect_in_time("the waiter is granted the key", waiting).await;
    assert!(matches!(outcome, Ok(Acquire::Granted(_))), "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preflight_reports_future_tokens_and_manual_repairs_them() {
    let url = Database::new().url();
    let backend = connect(&url).await;

    // The sweep stores a token floor that is two hours ahead once the clock is corrected.
    execute(&url, &shifted_clock(7_200)).await;
    expect_granted(&backend, &request("a", SECOND)).await;
    execute(
        &url,
        &format!("SELECT leasehold.sweep(leasehold.clock() + 60000000); {}", shifted_clock(0)),
    )
    .await;
    assert_eq!(findings(&lenient_config(&url)).await[0], ("clock", Severity::Warn));

    let manual = include_str!("../../../docs/postgres-failovers.md");
    let section = manual.split_once("## A step of the clock").unwrap().1;
    execute(&url, section.split("```").nth(1).unwrap().strip_prefix("sql").unwrap()).await;
    assert_eq!(findings(&lenient_config(&url)).await, [("replicas", Severity::Note)]);
    let token = expect_granted(&backend, &request("a", LONG)).await.token;
    execute(&url, &format!("SELECT leasehold.fence('a', {token})")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preflight_remedy_ends_quarantine_prolonged_by_clock_step() {
    let url = Database::new().url();
    let backend = connect(&url).await;

    // A different timeline simulates a failover.
    execute(&url, "UPDATE leasehold.meta SET timeline = '0'").await;
    backend.health().await.unwrap();

    execute(&url, &shifted_clock(-7_200)).await;
    let finding = lenient_config(&url).preflight().await.unwrap().remove(0);
    assert!(finding.reason.contains("the clock was set back"), "{finding}");

    execute(&url, &finding.remedy[finding.remedy.find("UPDATE").unwrap()..]).await;
    expect_granted(&backend, &request("a", LONG)).await;
}
