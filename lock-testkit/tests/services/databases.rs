//! Tests services whose store is a real Redis or PostgreSQL server.

use std::sync::{Arc, LazyLock};

use leasehold::Config;
use leasehold_test_servers::{PostgresServer, RedisServer};
use leasehold_testkit::{
    harness::{Case, Harness, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};
use redis::{AsyncCommands as _, RedisConnectionInfo, aio::MultiplexedConnection};
use tokio_postgres::NoTls;

use crate::session::Session;

/// How a report refers to a connection that was opened in this file.
const CALL_SITE: &str = concat!("`db` at ", file!());

/// A service that increments a counter with `GET` and `SET`.
fn counter(server: &Arc<RedisServer>, uses_lock: bool) -> Harness<impl Subject<Op = ()> + use<>> {
    let port = server.listen();
    let server = Arc::clone(server);

    let start = move |node: Node, store: SimStore<()>| async move {
        static SETTINGS: LazyLock<RedisConnectionInfo> = LazyLock::new(Default::default);
        let connected = MultiplexedConnection::new(&SETTINGS, store.redis(port)).await;
        let (connection, driver) = connected.unwrap();
        tokio::spawn(driver);
        (node.locker(), connection)
    };

    let reset = move || drop(server.command(&["SET", "count", "0"]));
    let counter = Scenario::new(reset, start, Just(()), move |service, ()| async move {
        let _guard = if uses_lock { Some(service.0.acquire("count").await.ok()?) } else { None };
        let mut redis = service.1.clone();
        let count: u32 = redis.get("count").await.ok()?;
        let () = redis.set("count", count + 1).await.ok()?;
        Some(count)
    })
    .holds(|end| crate::check_unique(&end.outputs().copied().collect::<Vec<_>>()));
    Harness::new(counter).points(&["db"]).unfenced()
}

#[test]
fn redis_stream_finds_a_race_and_is_deterministic() {
    let server = Arc::new(RedisServer::start());

    crate::assert_caught(
        &counter(&server, false),
        &["done twice", "sent `db` without a lease", CALL_SITE],
    );

    let report = counter(&server, false).hunt(0, 200).failure.unwrap().to_string();
    assert!(report.contains("the driver of client 1 authenticates"), "{report}");

    let correct = counter(&server, true);
    correct.check(crate::seeds() / 5);

    for case in (0..10).map(|seed| correct.case(seed)) {
        assert_eq!(correct.run(&case).run.trace, correct.run(&case).run.trace);
    }
}

#[test]
fn statement_waits_for_row_lock_of_paused_or_crashed_client() {
    let server = PostgresServer::shared();
    server.sql("CREATE TABLE counts (count int); INSERT INTO counts VALUES (0)");

    let start = move |_, store: SimStore<()>| async move {
        let config: tokio_postgres::Config = server.url().parse().unwrap();
        let connected = config.connect_raw(store.postgres(server.port()), NoTls).await;
        let (client, connection) = connected.unwrap();
        tokio::spawn(connection);
        client
    };

    let reset = || drop(server.sql("UPDATE counts SET count = 0"));
    let counter = Scenario::new(reset, start, Just(()), |client, ()| async move {
        client.batch_execute("BEGIN; UPDATE counts SET count = count + 1").await.unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        client.batch_execute("COMMIT").await.ok()
    });
    let harness = Harness::new(counter).clients(2);

    for (fault, count) in [
        ("pause client 1 for 2s at 50ms", "2"),
        ("crash client 1 at 50ms", "1"),
        ("crash client 2 at 50ms", "1"),
    ] {
        let plan = format!("delay request of ask 1 of client 2 by 10ms; {fault}").parse().unwrap();
        let result =
            harness.run(&Case { seed: 0, plan, choices: None, programs: vec![vec![()]; 2] });

        assert_eq!(result.run.findings, [], "{fault}");
        assert_eq!(server.sql("SELECT count FROM counts"), count, "{fault}");
    }
}

/// Numbers rows under `locker.with`. Each statement is prepared first, so the `INSERT` comes after
/// many round trips. If `fenced`, each statement raises or checks the newest token.
fn numbering(server: &'static PostgresServer, fenced: bool) -> Harness<impl Subject<Op = ()>> {
    const READ: &str =
        "WITH admitted AS (UPDATE fence SET token = $1 WHERE token <= $1 RETURNING 1)
        SELECT (SELECT coalesce(max(number), 0) + 1 FROM numbers) FROM admitted";
    const WRITE: &str = "INSERT INTO numbers SELECT $2 FROM fence WHERE token = $1 FOR SHARE";

    let reset_session = Session::open(server);
    let check_session = reset_session.clone();
    let reset = move || drop(reset_session.sql("DELETE FROM numbers; UPDATE fence SET token = 0"));

    let start = move |node: Node, store: SimStore<()>| async move {
        let config: tokio_postgres::Config = server.url().parse().unwrap();
        let connected = config.connect_raw(store.postgres(server.port()), NoTls).await;
        let (client, connection) = connected.unwrap();
        tokio::spawn(connection);
        (node.locker_with(Config::default()), client)
    };

    let numbers = Scenario::new(reset, start, Just(()), move |service, ()| async move {
        let (locker, db) = &*service;
        let work = async |lease: leasehold::Lease| {
            let token = if fenced { i64::try_from(lease.token().get()).unwrap() } else { 0 };
            let number: i32 = db.query_opt(READ, &[&token]).await.ok()??.get(0);
            db.execute(WRITE, &[&token, &number]).await.ok()
        };
        locker.with("numbers", work).await.ok()?
    });

    let numbers = numbers.holds(move |_| {
        let duplicates =
            check_session.sql("SELECT number FROM numbers GROUP BY 1 HAVING count(*) > 1");
        if duplicates.is_empty() { Ok(()) } else { Err(format!("used twice: {duplicates:?}")) }
    });
    Harness::new(numbers).points(&["db"]).ttl(crate::TTL)
}

#[test]
fn an_insert_after_many_round_trips_needs_a_fence() {
    let server = PostgresServer::shared();
    server
        .sql("CREATE TABLE numbers (number int); CREATE TABLE fence AS SELECT 0::bigint AS token");

    crate::assert_caught(
        &numbering(server, false),
        &["used twice", "'s `db` reached the store", CALL_SITE],
    );

    numbering(server, true).check(crate::seeds() / 20);
}

#[test]
fn access_on_fails_the_run_on_a_panic_or_invalid_runtime() {
    let real_runtime = tokio::runtime::Runtime::new().unwrap();
    for (runtime, expected) in
        [(Some(real_runtime.handle().clone()), "no such table"), (None, "invalid runtime")]
    {
        let start = |_, store: SimStore<()>| async { store };

        let scenario = Scenario::new(
            || (),
            start,
            Just(()),
            move |store, ()| {
                let runtime = runtime.clone().unwrap_or_else(tokio::runtime::Handle::current);
                async move {
                    store
                        .access_on::<Option<()>>(&runtime, "read", async {
                            panic!("no such table")
                        })
                        .await
                }
            },
        );
        let harness = Harness::new(scenario).faults(0);

        let finding = harness.run(&harness.case(0)).run.findings[0].to_string();
        assert!(finding.contains(&format!("panicked: {expected}")), "{finding}");
    }
}

/// A service that records a refund, and retries `insert` once after an error.
fn refunds(
    server: &PostgresServer,
    insert: &'static str,
) -> Harness<impl Subject<Op = ()> + use<>> {
    let runtime = Arc::new(tokio::runtime::Runtime::new().unwrap());
    let reset_session = Session::open(server);
    let write_session = Session::open(server);
    let check_session = Session::open(server);

    let reset = move || drop(reset_session.sql("DELETE FROM refunds"));
    let start = |node: Node, store: SimStore<()>| async move { (node.locker(), store) };
    let refunds = Scenario::new(reset, start, Just(()), move |service, ()| {
        let runtime = runtime.handle().clone();
        let session = write_session.clone();
        async move {
            let (locker, store) = &*service;
            let _guard = locker.lock("refund").keep_alive().await.ok()?;
            let write = || {
                let session = session.clone();
                store.try_access_on(&runtime, "write", async move { session.sql(insert) })
            };
            match write().await {
                Ok(rows) => Some(rows),
                Err(_) => write().await.ok(),
            }
        }
    });

    let refunds = refunds.holds(move |_| match check_session.sql("SELECT id FROM refunds").len() {
        0 | 1 => Ok(()),
        _ => Err("refunded twice".to_owned()),
    });
    Harness::new(refunds).points(&["write"]).clients(1).operations(1).unfenced()
}

#[test]
fn try_access_on_finds_a_blind_retry() {
    let server = PostgresServer::shared();
    server.sql("CREATE UNLOGGED TABLE refunds (id int)");

    let blind = refunds(server, "INSERT INTO refunds VALUES (1)");
    crate::assert_caught(&blind, &["refunded twice", "lose reply of write", file!()]);

    let idempotent = "INSERT INTO refunds SELECT 1 WHERE NOT EXISTS (SELECT FROM refunds)";
    refunds(server, idempotent).check(blind.hunt(0, 200).plans);
}

#[test]
fn report_blames_the_unlocked_statement_not_the_driver() {
    const UNLOCKED_QUERY: &str = "SELECT '<b>\u{1b}[2J'\n    AS early";
    let server = PostgresServer::shared();

    let start = move |node: Node, store: SimStore<()>| async move {
        let config: tokio_postgres::Config = server.url().parse().unwrap();
        let connected = config.connect_raw(store.postgres(server.port()), NoTls).await;
        let (client, connection) = connected.unwrap();
        tokio::spawn(connection);
        let prepared = client.prepare(&format!("SELECT '{}'", "é".repeat(200))).await.unwrap();
        (node.locker(), client, prepared)
    };

    let scenario = Scenario::new(
        || (),
        start,
        Just(()),
        |service, ()| async move {
            let (locker, db, prepared) = &*service;
            db.query(UNLOCKED_QUERY, &[]).await.ok()?;
            let _guard = locker.acquire("room").await.ok()?;
            db.execute(prepared, &[]).await.ok()
        },
    );
    let scenario = scenario.holds(|end| end.outputs().try_for_each(|_| Err("wrong".to_owned())));

    let failure = Harness::new(scenario).points(&["db"]).faults(0).hunt(0, 1).failure.unwrap();
    let report = failure.to_string();
    let blame = r#"without a lease. The statement was "SELECT '<b>\u{1b}[2J' AS early"."#;
    assert!(report.contains(&format!("{blame}\n")), "{report}");
    assert!(report.contains(&format!("\"SELECT '{}…\"", "é".repeat(72))), "{report}");
    assert_eq!(report.matches(" without a lease (").count(), 1, "{report}");

    let page = failure.html();
    assert_eq!(page.matches("<td class=\"wrong\">").count(), 1);
    assert!(page.contains("&lt;b&gt;") && !page.contains("<b>\\u") && !page.contains('\u{1b}'));
}
