//! The server's clock is set back.

use leasehold::{LockBackend as _, Timestamp, backend::Acquire};
use leasehold_postgres::{BACKEND_SQL, Severity};

use crate::{
    faults::shifted_clock,
    preflight::findings,
    support::{
        Database, LONG, SECOND, connect, granted, patient, request, run, soon, until_waiters,
    },
    upgrade::SCHEMA_2,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_takes_an_offer_that_seems_to_come_from_the_future() {
    for schema in [BACKEND_SQL, SCHEMA_2] {
        let url = Database::new().url();
        run(&url, schema).await;
        let backend = patient(&url).without_install().connect().await.unwrap();
        let held = request("a", LONG);
        granted(&backend, &held).await;
        // It asks again only when it is polled again.
        let next = request("a", LONG);
        let mut waiting = backend.acquire(&next, Timestamp::MAX);
        assert!(futures::poll!(&mut waiting).is_pending());
        until_waiters(&backend, held.key(), 1).await;
        backend.release(held.key(), held.id()).await.unwrap();
        run(&url, &shifted_clock(-60)).await;
        let outcome = soon("its turn", waiting).await;
        assert!(matches!(outcome, Ok(Acquire::Granted(_))), "{outcome:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_preflight_reports_tokens_that_the_fence_refuses_and_the_manual_has_the_cure() {
    let url = Database::new().url();
    let backend = connect(&url).await;
    run(&url, &shifted_clock(7_200)).await;
    granted(&backend, &request("a", SECOND)).await;
    run(
        &url,
        &format!("SELECT leasehold.sweep(leasehold.clock() + 60000000); {}", shifted_clock(0)),
    )
    .await;
    assert_eq!(findings(&patient(&url)).await[0], ("clock", Severity::Warn));

    let manual = include_str!("../../../docs/postgres-failovers.md");
    let section = manual.split_once("## A step of the clock").unwrap().1;
    run(&url, section.split("```").nth(1).unwrap().strip_prefix("sql").unwrap()).await;
    assert_eq!(findings(&patient(&url)).await, [("replicas", Severity::Note)]);
    let token = granted(&backend, &request("a", LONG)).await.token;
    run(&url, &format!("SELECT leasehold.fence('a', {token})")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_preflight_says_how_to_end_a_pause_that_the_clock_has_prolonged() {
    let url = Database::new().url();
    let backend = connect(&url).await;
    run(&url, "UPDATE leasehold.meta SET timeline = '0'").await;
    backend.health().await.unwrap();
    run(&url, &shifted_clock(-7_200)).await;
    let found = patient(&url).preflight().await.unwrap().remove(0);
    assert!(found.reason.contains("the clock was set back"), "{found}");
    run(&url, &found.remedy[found.remedy.find("UPDATE").unwrap()..]).await;
    granted(&backend, &request("a", LONG)).await;
}
