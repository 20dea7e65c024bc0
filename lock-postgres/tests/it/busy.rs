//! Other transactions keep a key, a row, a table or the installer's lock.

use futures::future::join_all;
use leasehold::{Effect, ErrorKind, Extension, LockBackend as _, Release, Runtime};
use leasehold_postgres::{BACKEND_SQL, backend_sql};
use tokio_postgres::Client;

use crate::{
    support::{
        Database, LONG, SECOND, connect, granted, number, patient, process, request, run, session,
        until,
    },
    upgrade::SCHEMA_2,
};

/// Keeps the key as a call of any version does.
const KEEP_KEY: &str = r#"BEGIN; SELECT leasehold.apply('[{"op":"inspect","keys":["busy"]}]')"#;

const KEEP_ROWS: &str = "BEGIN; SELECT FROM leasehold.claims WHERE key ^@ 'busy' FOR UPDATE";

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

/// The backend's task runs on this thread, so calls that begin together share a batch.
#[tokio::test]
async fn on_schema_2_a_busy_key_or_a_locked_row_fails_no_other_call_of_its_batch() {
    for obstacle in [KEEP_KEY, KEEP_ROWS] {
        let url = Database::new().url();
        run(&url, SCHEMA_2).await;
        let config = patient(&url).without_install().runtime(Runtime::tokio());
        let backend = config.connect().await.unwrap();
        let leases = ["a", "busy", "b", "c"].map(|key| request(key, LONG));
        join_all(leases.iter().map(|lease| granted(&backend, lease))).await;
        let blocker = session(&url).await;
        let first_session = oldest_session(&blocker).await;
        blocker.batch_execute(obstacle).await.unwrap();

        let mut outcomes =
            join_all(leases.iter().map(|it| backend.extend(it.key(), it.id(), it.ttl()))).await;
        let error = outcomes.remove(1).unwrap_err();
        assert_eq!((error.effect(), error.code()), (Effect::None, Some("55P03")), "{error}");
        assert!(outcomes.iter().all(|it| matches!(it, Ok(Extension::Extended))), "{outcomes:?}");
        assert_eq!(oldest_session(&session(&url).await).await, first_session);
    }
}

/// The backend's task runs on this thread, so calls that begin together share a batch.
#[tokio::test]
async fn locked_rows_hold_up_only_the_calls_on_their_keys_in_their_schema() {
    let url = Database::new().url();
    let backend = patient(&url).runtime(Runtime::tokio()).connect().await.unwrap();
    let blocker = session(&url).await;
    let first_session = oldest_session(&blocker).await;
    let tenant = patient(&url).lock_schema("tenant").connect().await.unwrap();
    let busy: Vec<_> = (0..20).map(|number| request(&format!("busy:{number}"), LONG)).collect();
    let [renewed, released, new] = ["renewed", "released", "new"].map(|key| request(key, LONG));
    join_all(busy.iter().chain([&renewed, &released]).map(|it| granted(&backend, it))).await;
    blocker.batch_execute(KEEP_ROWS).await.unwrap();

    let mut on_busy = join_all(busy.iter().map(|it| backend.release(it.key(), it.id())));
    assert!(futures::poll!(&mut on_busy).is_pending());
    let (extension, release, ..) = tokio::join!(
        backend.extend(renewed.key(), renewed.id(), renewed.ttl()),
        backend.release(released.key(), released.id()),
        granted(&backend, &new),
        granted(&tenant, &busy[0]),
    );
    assert_eq!((extension.unwrap(), release.unwrap()), (Extension::Extended, Release::Released));
    assert!(futures::poll!(&mut on_busy).is_pending());

    blocker.batch_execute("COMMIT").await.unwrap();
    let outcomes = on_busy.await;
    assert!(outcomes.iter().all(|it| matches!(it, Ok(Release::Released))), "{outcomes:?}");
    assert_eq!(oldest_session(&blocker).await, first_session);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_default_settings_tries_succeed_while_a_call_waits_for_a_locked_row() {
    let url = Database::new().url();
    let locker = process(&url).await;
    let guard = locker.lock("busy").await.unwrap();
    let blocker = session(&url).await;
    blocker.batch_execute(KEEP_ROWS).await.unwrap();
    let releasing = tokio::spawn(async move { guard.release().await });
    while !releasing.is_finished() {
        locker.try_acquire("free").await.unwrap().unwrap().release().await.unwrap();
    }
    assert_eq!(releasing.await.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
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
