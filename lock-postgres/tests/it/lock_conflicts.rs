//! Tests calls while another transaction locks a key, a row, a table or the installer's lock.

use futures::future::join_all;
use leasehold::{Effect, ErrorKind, Extension, LockBackend as _, Release, Runtime};
use leasehold_postgres::{BACKEND_SQL, backend_sql};
use tokio_postgres::Client;

use crate::support::{
    Database, LONG, SECOND, connect, connect_locker, expect_granted, lenient_config, query_i64,
    request, session, wait_until,
};

/// Takes the advisory lock of the key `busy`, as a call does.
const LOCK_KEY: &str = r#"BEGIN; SELECT leasehold.apply('[{"op":"inspect","keys":["busy"]}]')"#;

const LOCK_ROWS: &str = "BEGIN; SELECT FROM leasehold.claims WHERE key ^@ 'busy' FOR UPDATE";

const SESSIONS: &str =
    "FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'leasehold'";

async fn oldest_session(watcher: &Client) -> i64 {
    query_i64(watcher, &format!("SELECT pid::bigint {SESSIONS} ORDER BY backend_start LIMIT 1"))
        .await
}

async fn waiting_sessions(watcher: &Client) -> i64 {
    query_i64(watcher, &format!("SELECT count(*) {SESSIONS} AND wait_event_type = 'Lock'")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_key_keeps_connection_and_delays_no_other_key() {
    let url = Database::new().url();
    let backend = connect(&url).await;
    let blocker = session(&url).await;
    let watcher = session(&url).await;
    let first_session = oldest_session(&watcher).await;

    blocker.batch_execute(LOCK_KEY).await.unwrap();
    let busy = request("busy", LONG);
    let mut blocked_calls = Box::pin(join_all((0..70).map(|_| expect_granted(&backend, &busy))));
    for number in 0..3 {
        assert!(futures::poll!(&mut blocked_calls).is_pending());
        expect_granted(&backend, &request(&number.to_string(), LONG)).await;
    }
    assert_eq!(
        query_i64(&watcher, "SELECT count(*) FROM leasehold.claims WHERE key = 'busy'").await,
        0
    );

    blocker.batch_execute("COMMIT").await.unwrap();
    blocked_calls.await;
    assert_eq!(oldest_session(&watcher).await, first_session);
}

/// The backend's task runs on this thread, so calls that begin together share a batch.
#[tokio::test]
async fn locked_rows_block_only_their_own_keys_and_schema() {
    let url = Database::new().url();
    let backend = lenient_config(&url).runtime(Runtime::tokio()).connect().await.unwrap();
    let blocker = session(&url).await;
    let first_session = oldest_session(&blocker).await;
    let tenant = lenient_config(&url).lock_schema("tenant").connect().await.unwrap();

    let busy: Vec<_> = (0..20).map(|number| request(&format!("busy:{number}"), LONG)).collect();
    let [renewed, released, new] = ["renewed", "released", "new"].map(|key| request(key, LONG));
    join_all(busy.iter().chain([&renewed, &released]).map(|lease| expect_granted(&backend, lease)))
        .await;
    blocker.batch_execute(LOCK_ROWS).await.unwrap();

    let mut blocked_calls =
        join_all(busy.iter().map(|lease| backend.release(lease.key(), lease.id())));
    assert!(futures::poll!(&mut blocked_calls).is_pending());

    let (extension, release, ..) = tokio::join!(
        backend.extend(renewed.key(), renewed.id(), renewed.ttl()),
        backend.release(released.key(), released.id()),
        expect_granted(&backend, &new),
        expect_granted(&tenant, &busy[0]),
    );
    assert_eq!((extension.unwrap(), release.unwrap()), (Extension::Extended, Release::Released));
    assert!(futures::poll!(&mut blocked_calls).is_pending());

    blocker.batch_execute("COMMIT").await.unwrap();
    let outcomes = blocked_calls.await;
    assert!(
        outcomes.iter().all(|outcome| matches!(outcome, Ok(Release::Released))),
        "{outcomes:?}"
    );
    assert_eq!(oldest_session(&blocker).await, first_session);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn try_acquire_succeeds_while_release_waits_for_locked_row() {
    let url = Database::new().url();
    let locker = connect_locker(&url).await;
    let guard = locker.lock("busy").await.unwrap();
    let blocker = session(&url).await;
    blocker.batch_execute(LOCK_ROWS).await.unwrap();

    let releasing = tokio::spawn(async move { guard.release().await });
    while !releasing.is_finished() {
        locker.try_acquire("free").await.unwrap().unwrap().release().await.unwrap();
    }
    assert_eq!(releasing.await.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn try_acquire_fails_without_effect_if_key_stays_busy() {
    let url = Database::new().url();
    let backend = leasehold_postgres::PostgresBackend::connect(&url).await.unwrap();
    let blocker = session(&url).await;
    blocker.batch_execute(LOCK_KEY).await.unwrap();

    let error = backend.try_acquire(&request("busy", LONG)).await.unwrap_err();
    assert_eq!((error.effect(), error.code()), (Effect::None, Some("55P03")), "{error}");
}

/// Such a lock would block the same key in other schemas.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_holds_no_advisory_lock_while_waiting_for_table() {
    let url = Database::new().url();
    let backend = connect(&url).await;
    let blocker = session(&url).await;
    let watcher = session(&url).await;
    blocker.batch_execute("BEGIN; LOCK leasehold.claims").await.unwrap();

    let calls =
        tokio::spawn(
            async move { while backend.try_acquire(&request("a", LONG)).await.is_err() {} },
        );
    wait_until("the call waits for the table", || async { waiting_sessions(&watcher).await == 1 })
        .await;
    let advisory_locks = format!(
        "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid IN (SELECT pid {SESSIONS})"
    );
    assert_eq!(query_i64(&watcher, &advisory_locks).await, 0);

    blocker.batch_execute("COMMIT").await.unwrap();
    calls.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connect_leaves_no_session_if_blocked_by_migration_or_table_lock() {
    let url = Database::new().url();
    let blocker = session(&url).await;
    let watcher = session(&url).await;

    for blocking_sql in [BACKEND_SQL, "LOCK leasehold.meta"] {
        blocker.batch_execute(&format!("BEGIN; {blocking_sql}")).await.unwrap();
        let error = lenient_config(&url).connection_timeout(SECOND).connect().await.unwrap_err();
        assert_eq!(
            (error.kind(), error.effect()),
            (ErrorKind::Unavailable, Effect::None),
            "{error}"
        );

        wait_until("no session is waiting", || async { waiting_sessions(&watcher).await == 0 })
            .await;
        blocker.batch_execute("COMMIT").await.unwrap();
    }

    expect_granted(&connect(&url).await, &request("a", LONG)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn install_succeeds_despite_other_migration_and_short_lock_timeout() {
    let url = Database::new().url();
    let blocker = session(&url).await;
    blocker.batch_execute(&format!("BEGIN; {}", backend_sql("other").unwrap())).await.unwrap();

    join_all((0..4).map(|_| connect(format!("{url}?options=-clock_timeout%3D1")))).await;
}
