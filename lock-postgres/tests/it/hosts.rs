//! Tests URLs with several hosts, and an unreachable `listen` URL.

use std::net::TcpListener;

use leasehold::{LockBackend as _, Runtime};
use leasehold_postgres::Severity;
use leasehold_test_servers::{Log, PostgresServer, free_port};

use crate::{
    preflight::findings,
    support::{
        Database, LONG, RUNTIME, SECOND, connect, connect_locker, expect_granted, lenient_config,
        request,
    },
};

fn url(ports: [u16; 2], database: &str) -> String {
    format!("postgres://postgres@127.0.0.1:{},127.0.0.1:{}/{database}", ports[0], ports[1])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_of_two_primaries_is_used_and_preflight_reports_both() {
    let name = Database::new().name;
    let first = PostgresServer::shared().port();
    let second = PostgresServer::start();
    second.sql(&format!("CREATE DATABASE {name}"));
    let both = url([first, second.port()], &name);
    connect(url([first, first], &name)).await;

    // Only the first server has the schema.
    let reaches_first =
        async |url: &str| lenient_config(url).without_install().connect().await.is_ok();
    for _ in 0..10 {
        assert!(reaches_first(&both).await);
    }

    // With load balancing, one of 40 attempts must reach the second server.
    let mut attempts = 0..40;
    while reaches_first(&format!("{both}?load_balance_hosts=random")).await {
        attempts.next().unwrap();
    }

    assert_eq!(findings(&lenient_config(&both)).await[0], ("hosts", Severity::Refuse));
    let usual = ("replicas", Severity::Note);
    assert_eq!(findings(&lenient_config(url([first, first], &name))).await, [usual]);
    let one_is_down = lenient_config(url([free_port(), first], &name));
    assert_eq!(findings(&one_is_down).await, [usual, ("hosts", Severity::Note)]);
}

#[tokio::test]
async fn new_process_avoids_an_old_primary_that_came_back() {
    let log = Log::start();
    let mut old = PostgresServer::start();
    connect(old.url()).await;
    old.sql("UPDATE leasehold.meta SET failover_wait = '0'");
    let new = PostgresServer::standby_of(&old);
    old.kill();
    new.promote();
    let held = request("a", LONG);
    expect_granted(&connect(new.url()).await, &held).await;
    old.start_again();

    for (ports, warnings) in [([new.port(), old.port()], 0), ([old.port(), new.port()], 2)] {
        let both = url(ports, "postgres");
        // The backend's task runs on this thread, where the log is captured.
        let config = lenient_config(&both).listen(&both).runtime(Runtime::tokio());
        let backend = config.clone().connect().await.unwrap();
        assert!(backend.inspect(held.key()).await.unwrap().is_locked(), "{ports:?}");
        expect_granted(&backend, &request(&both, LONG)).await;
        assert_eq!(log.count("a replaced primary accepts writes again"), warnings);
    }

    // The timelines of unrelated servers say nothing about which one is in use.
    let unrelated = PostgresServer::start();
    // All test servers are copies of one directory, and so have the same identifier.
    unrelated.sql(
        "ALTER FUNCTION pg_control_system RENAME TO hidden;
        CREATE FUNCTION pg_catalog.pg_control_system(OUT system_identifier int, OUT other int)
        LANGUAGE sql AS 'SELECT 7, 7'",
    );
    let backend = connect(url([unrelated.port(), new.port()], "postgres")).await;
    assert!(!backend.inspect(held.key()).await.unwrap().is_locked());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_first_host_is_skipped_before_connection_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let database = Database::new();
    connect(database.url()).await;
    let ports = [silent.local_addr().unwrap().port(), PostgresServer::shared().port()];

    let began = RUNTIME.now();
    connect_locker(url(ports, &database.name)).await;
    assert!(RUNTIME.now().since(began) < SECOND * 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connect_succeeds_if_listen_url_is_down_or_silent() {
    let database = Database::new();
    let config = |port| {
        lenient_config(database.url()).listen(format!("postgres://postgres@127.0.0.1:{port}"))
    };

    let down = config(free_port());
    expect_granted(&down.clone().connect().await.unwrap(), &request("a", LONG)).await;
    assert_eq!(findings(&down).await[0], ("listen", Severity::Warn));

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = config(silent.local_addr().unwrap().port()).connection_timeout(SECOND * 5);
    expect_granted(&config.connect().await.unwrap(), &request("b", LONG)).await;
}
