//! Tests sweeps that fail or are slow, as during a long transaction, with default settings.

use leasehold_postgres::BACKEND_SQL;

use crate::support::{
    Database, RUNTIME, SECOND, connect_locker, execute, query_i64, session, wait_until,
};

/// Creates a database whose sweeps run `statement`. The table `sweeps` counts completed sweeps.
async fn database_with_sweep(statement: &str) -> Database {
    let database = Database::new();
    let script = format!(
        "{BACKEND_SQL}
        CREATE TABLE public.sweeps ();
        CREATE OR REPLACE FUNCTION leasehold.sweep(t bigint) RETURNS boolean LANGUAGE plpgsql AS $$
        BEGIN {statement}; INSERT INTO public.sweeps DEFAULT VALUES; RETURN false; END $$"
    );
    execute(&database.url(), &script).await;
    database
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_sweep_keeps_the_connection() {
    let database = database_with_sweep("RAISE 'no sweep today'").await;
    let observer = session(&database.url()).await;
    let locker = connect_locker(database.url()).await;
    let oldest_session = "SELECT pid::bigint FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = 'leasehold'
        ORDER BY backend_start LIMIT 1";
    let first = query_i64(&observer, oldest_session).await;

    // A sweep runs every 5 s.
    RUNTIME.sleep(SECOND * 6).await;
    drop(locker.lock("k").await.unwrap());
    assert_eq!(query_i64(&observer, oldest_session).await, first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_sweep_completes_without_failing_locks() {
    let database = database_with_sweep("PERFORM pg_sleep(4)").await;
    let observer = session(&database.url()).await;
    let locker =
        connect_locker(format!("{}?options=-cstatement_timeout%3D3s", database.url())).await;

    wait_until("a sweep has ended", || async {
        locker.lock("k").fail_fast().await.unwrap().finish().await.unwrap();
        RUNTIME.sleep(SECOND / 4).await;
        query_i64(&observer, "SELECT count(*) FROM sweeps").await > 0
    })
    .await;
}
