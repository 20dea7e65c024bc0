//! Sweeps that fail or take long, as beside a long transaction. Settings are the defaults.

use leasehold_postgres::BACKEND_SQL;

use crate::support::{Database, RUNTIME, SECOND, number, process, run, session, until};

/// A database in which each sweep runs `statement`. The table `sweeps` counts those that have
/// ended.
async fn sweeping_with(statement: &str) -> Database {
    let database = Database::new();
    let script = format!(
        "{BACKEND_SQL}
        CREATE TABLE public.sweeps ();
        CREATE OR REPLACE FUNCTION leasehold.sweep(t bigint) RETURNS boolean LANGUAGE plpgsql AS $$
        BEGIN {statement}; INSERT INTO public.sweeps DEFAULT VALUES; RETURN false; END $$"
    );
    run(&database.url(), &script).await;
    database
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sweep_that_fails_costs_no_connection() {
    let database = sweeping_with("RAISE 'no sweep today'").await;
    let observer = session(&database.url()).await;
    let locker = process(database.url()).await;
    let oldest_session = "SELECT pid::bigint FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = 'leasehold'
        ORDER BY backend_start LIMIT 1";
    let first = number(&observer, oldest_session).await;

    RUNTIME.sleep(SECOND * 6).await;
    drop(locker.lock("k").await.unwrap());
    assert_eq!(number(&observer, oldest_session).await, first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sweep_that_outlasts_the_statement_timeout_ends_and_fails_no_try() {
    let database = sweeping_with("PERFORM pg_sleep(4)").await;
    let observer = session(&database.url()).await;
    let locker = process(format!("{}?options=-cstatement_timeout%3D3s", database.url())).await;

    until("a sweep has ended", || async {
        locker.lock("k").fail_fast().await.unwrap().finish().await.unwrap();
        RUNTIME.sleep(SECOND / 4).await;
        number(&observer, "SELECT count(*) FROM sweeps").await > 0
    })
    .await;
}
