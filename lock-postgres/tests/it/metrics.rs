//! Tests the metrics that the backend reports itself.

use leasehold::{Locker, Runtime};
use leasehold_postgres::PostgresConfig;
use leasehold_test_servers::{Log, PostgresServer};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

use crate::support::{Database, RUNTIME, SECOND, execute, lenient_config, session, wait_until};

fn value_of(exporter: &PrometheusHandle, series: &str) -> f64 {
    let text = exporter.render();
    let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("no {series} in {text}"))
}

#[tokio::test]
async fn quarantine_gauge_resets_when_backend_is_idle_or_dropped() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let exporter = recorder.handle();
    let seconds_left = || value_of(&exporter, "leasehold_quarantine_seconds");

    // The backend's task must run on this thread, which has the recorder.
    let url = Database::new().url();
    let backend = lenient_config(&url).runtime(Runtime::tokio()).connect().await.unwrap();

    execute(&url, "UPDATE leasehold.meta SET closed_until = leasehold.clock() + 600000000").await;
    backend.health().await.unwrap();
    assert!(seconds_left() > 300.0);

    // The backend is idle from the first sweep after 20 s without a call.
    RUNTIME.sleep(SECOND * 20).await;
    wait_until("the idle backend resets the gauge", || async { seconds_left() == 0.0 }).await;

    backend.health().await.unwrap();
    assert!(seconds_left() > 300.0);

    drop(backend);
    wait_until("the dropped backend resets the gauge", || async { seconds_left() == 0.0 }).await;
}

#[tokio::test]
async fn candidate_that_starts_in_an_outage_logs_and_counts_it() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let exporter = recorder.handle();
    let log = Log::start();

    let mut server = PostgresServer::start();
    server.kill();
    let backend = lenient_config(server.url()).runtime(Runtime::tokio()).connect_lazy().unwrap();
    let campaign = tokio::spawn(Locker::new(backend).election("leader").campaign());

    let reconnects = r#"leasehold_reconnects_total{link="commands",outcome="failed"}"#;
    for series in [reconnects, "leasehold_failed_attempts_total"] {
        wait_until(series, || async { value_of(&exporter, series) > 3.0 }).await;
    }
    assert_eq!(log.count("WARN"), 1, "{:#?}", log.lines());
    assert_eq!(log.count("WARN the server can't be used"), 1);

    server.start_again();
    let _leadership = campaign.await.unwrap().unwrap();
    assert_eq!(log.count("INFO connected to the server again"), 1);
}

/// A running candidate keeps its connection, and its wait has no deadline.
#[tokio::test]
async fn candidate_counts_failed_attempts_during_a_quarantine() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let exporter = recorder.handle();
    let attempts = || value_of(&exporter, "leasehold_failed_attempts_total");

    let url = Database::new().url();
    let backend = lenient_config(&url).runtime(Runtime::tokio()).connect().await.unwrap();
    execute(&url, "UPDATE leasehold.meta SET closed_until = leasehold.clock() + 600000000").await;

    let campaign = tokio::spawn(Locker::new(backend).election("leader").campaign());
    wait_until("the attempts are counted", || async { attempts() > 2.0 }).await;

    execute(&url, "UPDATE leasehold.meta SET closed_until = 0").await;
    let _leadership = campaign.await.unwrap().unwrap();
}

/// The server responds to each attempt, with an error that is harmless if it is rare.
#[tokio::test]
async fn transaction_that_keeps_a_key_locked_counts_as_a_server_fault() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let exporter = recorder.handle();
    let streaks = || value_of(&exporter, r#"leasehold_server_faults_total{kind="streak"}"#);

    let url = Database::new().url();
    let config = PostgresConfig::new(&url).runtime(Runtime::tokio());
    let locker = Locker::new(config.connect().await.unwrap());
    let stuck = session(&url).await;
    let lock_key = r#"BEGIN; SELECT leasehold.apply('[{"op":"inspect","keys":["leader"]}]')"#;
    stuck.batch_execute(lock_key).await.unwrap();

    let campaign = tokio::spawn(locker.election("leader").campaign());
    wait_until("the failures are a fault", || async { streaks() > 0.0 }).await;

    stuck.batch_execute("ROLLBACK").await.unwrap();
    let _leadership = campaign.await.unwrap().unwrap();
}

/// Each commit waits for the standby, but the server accepts connections and returns no error.
#[tokio::test]
async fn missing_synchronous_standby_counts_as_failed_attempts() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let exporter = recorder.handle();
    let attempts = || value_of(&exporter, "leasehold_failed_attempts_total");

    let mut server = PostgresServer::start();
    let config = PostgresConfig::new(server.url()).runtime(Runtime::tokio());
    let backend = config.connect().await.unwrap();
    server.sql("ALTER SYSTEM SET synchronous_standby_names = 'missing'");
    server.restart();

    let campaign = tokio::spawn(Locker::new(backend).election("leader").campaign());
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    wait_until("the commit waits", || async { server.sql(waiting) != "0" }).await;
    let before = attempts();
    wait_until("the stall is counted twice", || async { attempts() >= before + 2.0 }).await;
    let faults = || value_of(&exporter, r#"leasehold_server_faults_total{kind="stall"}"#);
    wait_until("the long stall is a fault", || async { faults() > 0.0 }).await;

    server.sql("ALTER SYSTEM RESET synchronous_standby_names");
    server.sql("SELECT pg_reload_conf()");
    let _leadership = campaign.await.unwrap().unwrap();
}
