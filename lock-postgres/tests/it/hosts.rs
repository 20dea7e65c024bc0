//! Urls with several hosts, and a listener that is away.

use std::net::TcpListener;

use leasehold_postgres::Severity;
use leasehold_test_servers::{PostgresServer, free_port};

use crate::{
    preflight::findings,
    support::{Database, LONG, RUNTIME, SECOND, connect, granted, patient, process, request},
};

fn url(ports: [u16; 2], database: &str) -> String {
    format!("postgres://postgres@127.0.0.1:{},127.0.0.1:{}/{database}", ports[0], ports[1])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_of_two_primaries_is_used_and_the_preflight_reports_them() {
    let name = Database::new().name;
    let first = PostgresServer::shared().port();
    let second = PostgresServer::start();
    second.sql(&format!("CREATE DATABASE {name}"));
    let both = url([first, second.port()], &name);
    connect(url([first, first], &name)).await;
    // Only the first has the schema.
    let reaches_first = async |url: &str| patient(url).without_install().connect().await.is_ok();
    for _ in 0..10 {
        assert!(reaches_first(&both).await);
    }
    let mut tries = 0..40;
    while reaches_first(&format!("{both}?load_balance_hosts=random")).await {
        tries.next().unwrap();
    }

    assert_eq!(findings(&patient(&both)).await[0], ("hosts", Severity::Refuse));
    let usual = ("replicas", Severity::Note);
    assert_eq!(findings(&patient(url([first, first], &name))).await, [usual]);
    let one_is_down = patient(url([free_port(), first], &name));
    assert_eq!(findings(&one_is_down).await, [usual, ("hosts", Severity::Note)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_first_host_costs_less_than_its_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let database = Database::new();
    connect(database.url()).await;
    let ports = [silent.local_addr().unwrap().port(), PostgresServer::shared().port()];
    let began = RUNTIME.now();
    process(url(ports, &database.name)).await;
    assert!(RUNTIME.now().since(began) < SECOND * 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listener_that_is_down_or_silent_keeps_no_process_from_starting() {
    let database = Database::new();
    let config =
        |port| patient(database.url()).listen(format!("postgres://postgres@127.0.0.1:{port}"));
    let down = config(free_port());
    granted(&down.clone().connect().await.unwrap(), &request("a", LONG)).await;
    assert_eq!(findings(&down).await[0], ("listen", Severity::Warn));

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = config(silent.local_addr().unwrap().port()).connection_timeout(SECOND * 5);
    granted(&config.connect().await.unwrap(), &request("b", LONG)).await;
}
