//! Tests databases that were copied by a dump or by logical replication.

use leasehold::{
    ErrorKind, LockBackend as _, Runtime, Timestamp,
    backend::{Acquire, TryAcquire},
};
use leasehold_postgres::{BACKEND_SQL, FailoverCause, Severity};
use leasehold_test_servers::{Log, PostgresServer};

use crate::{
    preflight::{assert_refused, findings},
    support::{
        Database, LONG, SECOND, connect, execute, expect_granted, lenient_config, query_i64,
        request, session, wait_until,
    },
};

/// Asserts that a copy with data begins with a pause, and that locks are granted before and after a
/// simulated failover. Returns the first token.
async fn assert_locks_work(url: &str, has_data: bool) -> u64 {
    let backend = connect(url).await;
    let health = backend.health().await.unwrap();
    let cause = health.last_failover.map(|failover| failover.cause);
    assert_eq!(cause, has_data.then_some(FailoverCause::Restore));
    let outcome = backend.try_acquire(&request("paused", SECOND)).await.unwrap();
    assert_eq!(matches!(outcome, TryAcquire::Held(_)), has_data, "{outcome:?}");

    execute(url, "UPDATE leasehold.meta SET closed_until = 0").await;
    let token = expect_granted(&backend, &request("before", LONG)).await.token;

    execute(url, "UPDATE leasehold.meta SET timeline = '0', failover_wait = '1ms'").await;
    let outcome = backend.acquire(&request("after", SECOND / 10), Timestamp::MAX).await;
    assert!(matches!(outcome, Ok(Acquire::Granted(_))), "{outcome:?}");
    assert_eq!(query_i64(&session(url).await, "SELECT count(*) FROM leasehold.meta").await, 1);
    token.get()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_work_after_each_form_of_dump_and_restore() {
    let server = PostgresServer::shared();
    let source = Database::new();

    // A short-lived lazy backend never sweeps, so the row of `meta` keeps its first primary key.
    let held = request("held", LONG * 10);
    expect_granted(&lenient_config(source.url()).connect_lazy().unwrap(), &held).await;
    let ahead = "UPDATE leasehold.meta SET floor = leasehold.clock() + 600000000 RETURNING floor";
    let floor = u64::try_from(query_i64(&session(&source.url()).await, ahead).await).unwrap();
    server.run("pg_dump", &["--format=custom", "--file", &source.name, &source.url()]);

    let used = format!("{BACKEND_SQL} SELECT leasehold.sweep(leasehold.clock())");
    for (before, form) in [
        ("", "--jobs=2"),
        ("", "--schema-only"),
        (BACKEND_SQL, "--clean"),
        (BACKEND_SQL, "--data-only"),
        (&used, "--data-only"),
    ] {
        let url = Database::new().url();
        execute(&url, before).await;

        server.run("pg_restore", &[form, "--dbname", &url, &source.name]);
        let has_data = form != "--schema-only";
        assert_eq!(assert_locks_work(&url, has_data).await > floor, has_data, "{form}");
        assert_eq!(connect(&url).await.inspect(held.key()).await.unwrap().is_locked(), has_data);
    }
}

#[tokio::test]
async fn restore_in_place_pauses_locks_but_a_clone_or_vacuum_full_does_not() {
    let server = PostgresServer::shared();
    let source = Database::new();
    server.run("psql", &["--dbname", &source.url(), "--command", BACKEND_SQL]);
    let clone = Database::with(&format!("TEMPLATE {}", source.name));
    server.run("pg_dump", &["--format=custom", "--file", &source.name, &source.url()]);

    execute(&clone.url(), "VACUUM FULL leasehold.claims").await;
    assert_locks_work(&clone.url(), false).await;

    expect_granted(&connect(source.url()).await, &request("paused", LONG)).await;
    server.run("pg_restore", &["--clean", "--dbname", &source.url(), &source.name]);
    assert_locks_work(&source.url(), true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backend_connected_during_restore_survives_next_failover() {
    let url = Database::new().url();
    let backend = connect(&url).await;

    let restored = "INSERT INTO leasehold.meta (version, failover_wait) VALUES (2, '1 day')";
    execute(&url, &format!("{restored}; UPDATE leasehold.meta SET timeline = '0'")).await;
    assert!(backend.health().await.unwrap().quarantine > LONG);
}

#[tokio::test]
async fn install_that_would_stop_a_subscriber_is_refused_with_a_remedy() {
    let publisher = PostgresServer::start_with(&["wal_level=logical"]);
    let subscriber = PostgresServer::start_with(&["wal_retrieve_retry_interval=100"]);
    let orders = "CREATE TABLE orders (id int PRIMARY KEY)";
    publisher.sql(&format!("{orders}; CREATE PUBLICATION own FOR TABLE orders"));

    let config = lenient_config(publisher.url());
    assert_eq!(findings(&config).await, [("schema", Severity::Note)]);

    if publisher.sql("SELECT current_setting('server_version_num')::int >= 150000") == "t" {
        publisher.sql("CREATE PUBLICATION public FOR TABLES IN SCHEMA public");
        let in_public = config.clone().lock_schema("public");
        assert_eq!(findings(&in_public).await[0], ("publication", Severity::Warn));
    }

    publisher.sql("CREATE PUBLICATION whole FOR ALL TABLES");
    subscriber.sql(orders);
    subscriber
        .sql(&format!("CREATE SUBSCRIPTION s CONNECTION '{}' PUBLICATION whole", publisher.url()));
    let remedy = "prints on each subscriber, and then on this server";
    assert_refused(config.clone(), "schema", "would stop the subscribers", ErrorKind::Unsupported)
        .await;
    assert!(config.preflight().await.unwrap()[0].remedy.contains(remedy));

    publisher.sql("INSERT INTO orders VALUES (1)");
    let orders = "SELECT count(*) FROM orders";
    wait_until("the order is replicated", || async { subscriber.sql(orders) == "1" }).await;

    subscriber.sql(BACKEND_SQL);
    publisher.sql(BACKEND_SQL);
    subscriber.sql("ALTER SUBSCRIPTION s REFRESH PUBLICATION");
    let held = request("held", LONG * 10);
    expect_granted(&config.connect().await.unwrap(), &held).await;
    publisher.sql("INSERT INTO orders VALUES (2)");
    let copied = "SELECT count(*) FROM orders, leasehold.claims, leasehold.meta";
    wait_until("all rows are replicated", || async { subscriber.sql(copied) == "4" }).await;

    subscriber.sql("DROP SUBSCRIPTION s");
    assert_locks_work(&subscriber.url(), true).await;
    assert!(connect(subscriber.url()).await.inspect(held.key()).await.unwrap().is_locked());
}

#[tokio::test]
async fn install_runs_on_connect_if_it_stops_no_subscriber() {
    let log = Log::start();
    let server = PostgresServer::start_with(&["wal_level=logical"]);
    // The backend's task runs on this thread, where the log is captured.
    let config = lenient_config(server.url()).runtime(Runtime::tokio());

    server.sql("CREATE PUBLICATION whole FOR ALL TABLES");
    expect_granted(&config.clone().connect().await.unwrap(), &request("a", LONG)).await;
    assert_eq!(log.count("the publication whole includes"), 1);

    server.sql(
        "DROP PUBLICATION whole; CREATE TABLE orders (); CREATE PUBLICATION p FOR TABLE orders",
    );
    server.sql("SELECT pg_create_logical_replication_slot('s', 'pgoutput')");
    expect_granted(&config.lock_schema("shop").connect().await.unwrap(), &request("a", LONG)).await;
}

#[tokio::test]
async fn locks_work_without_a_fence_whose_repair_would_stop_a_subscriber() {
    let server = PostgresServer::start_with(&["wal_level=logical"]);
    server.sql(BACKEND_SQL);
    server.sql("DROP TABLE leasehold.fences; CREATE PUBLICATION whole FOR ALL TABLES");
    server.sql("SELECT pg_create_logical_replication_slot('s', 'pgoutput')");

    expect_granted(&connect(server.url()).await, &request("a", LONG)).await;
    assert_eq!(server.sql("SELECT to_regclass('leasehold.fences')"), "");

    let found = lenient_config(server.url()).preflight().await.unwrap().remove(0);
    assert_eq!((found.check, found.severity), ("schema", Severity::Warn));
    assert!(found.remedy.contains("on each subscriber"), "{found}");
}
