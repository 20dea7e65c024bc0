//! Other transactions keep a key, a table or the installer's lock.

use futures::future::join_all;
use leasehold::{Effect, ErrorKind, LockBackend as _};
use leasehold_postgres::{BACKEND_SQL, backend_sql};
use tokio_postgres::Client;

use crate::{
    support::{
        Database, LONG, SECOND, connect, granted, number, patient, request, run, session, until,
    },
    upgrade::SCHEMA_2,
};

/// Keeps the key as a call of any version does.
const KEEP_KEY: &str = r#"BEGIN; SELECT leasehold.apply('[{"op":"inspect","keys":["busy"]}]')"#;

const SESSIONS: &str =
    "FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'leasehold'";

async fn oldest_session(watcher: &Client) -> i64 {
    number(watcher, &format!("SELECT pid::bigint {SESSIONS} ORDER BY backend_start LIMIT 1")).await
}

async fn waiting_sessions(watcher: &Client) -> i64 {
    number(watcher, &format!("SELECT count(*) {SESSIONS} AND wait_event_type = 'Lock'")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_key_costs_no_connection_and_after_the_upgrade_delays_only_its_own_calls() {
    let url = Database::new().url();
    run(&url, SCHEMA_2).await;
    let backend = patient(&url).without_install().connect().await.unwrap();
    let blocker = session(&url).await;
    let watcher = session(&url).await;
    let first_session = oldest_session(&watcher).await;
    blocker.batch_execute(KEEP_KEY).await.unwrap();
    let busy = request("busy", LONG);
    assert_eq!(backend.try_acquire(&busy).await.unwrap_err().code(), Some("55P03"));

    // The blocker stands for a call of the old version that is still under way.
    run(&url, BACKEND_SQL).await;
    backend.health().await.unwrap();
    let mut on_busy = Box::pin(join_all((0..70).map(|_| granted(&backend, &busy))));
    for number in 0..3 {
        assert!(futures::poll!(&mut on_busy).is_pending());
        granted(&backend, &request(&number.to_string(), LONG)).await;
    }
    assert_eq!(
        number(&watcher, "SELECT count(*) FROM leasehold.claims WHERE key = 'busy'").await,
        0
    );
    blocker.batch_execute("COMMIT").await.unwrap();
    on_busy.await;
    assert_eq!(oldest_session(&watcher).await, first_session);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_on_a_key_that_stays_busy_fails_without_an_effect() {
    let url = Database::new().url();
    let backend = leasehold_postgres::PostgresBackend::connect(&url).await.unwrap();
    let blocker = session(&url).await;
    blocker.batch_execute(KEEP_KEY).await.unwrap();
    let error = backend.try_acquire(&request("busy", LONG)).await.unwrap_err();
    assert_eq!((error.effect(), error.code()), (Effect::None, Some("55P03")), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_waits_for_a_table_keeps_no_key_from_another_schema() {
    let url = Database::new().url();
    let backend = connect(&url).await;
    let blocker = session(&url).await;
    let watcher = session(&url).await;
    blocker.batch_execute("BEGIN; LOCK leasehold.claims").await.unwrap();
    let calls =
        tokio::spawn(
            async move { while backend.try_acquire(&request("a", LONG)).await.is_err() {} },
        );
    until("it waits", || async { waiting_sessions(&watcher).await == 1 }).await;
    let keys = format!(
        "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid IN (SELECT pid {SESSIONS})"
    );
    assert_eq!(number(&watcher, &keys).await, 0);
    blocker.batch_execute("COMMIT").await.unwrap();
    calls.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_gives_up_behind_a_migration_or_a_locked_table_leaves_no_session() {
    let url = Database::new().url();
    let blocker = session(&url).await;
    let watcher = session(&url).await;
    for obstacle in [BACKEND_SQL, "LOCK leasehold.meta"] {
        blocker.batch_execute(&format!("BEGIN; {obstacle}")).await.unwrap();
        let error = patient(&url).connection_timeout(SECOND).connect().await.unwrap_err();
        assert_eq!(
            (error.kind(), error.effect()),
            (ErrorKind::Unavailable, Effect::None),
            "{error}"
        );
        until("none is left", || async { waiting_sessions(&watcher).await == 0 }).await;
        blocker.batch_execute("COMMIT").await.unwrap();
    }
    granted(&connect(&url).await, &request("a", LONG)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_the_migration_of_another_schema_nor_a_short_lock_timeout_fails_an_installation() {
    let url = Database::new().url();
    let blocker = session(&url).await;
    blocker.batch_execute(&format!("BEGIN; {}", backend_sql("other").unwrap())).await.unwrap();
    join_all((0..4).map(|_| connect(format!("{url}?options=-clock_timeout%3D1")))).await;
}
