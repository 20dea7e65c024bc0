//! What is said of a database that is not fit for locks.

use std::time::Duration;

use leasehold::{ErrorKind, Runtime};
use leasehold_postgres::{BACKEND_SQL, PostgresConfig, Severity};
use leasehold_test_servers::{Log, PostgresServer, postgres::Pooler};

use crate::support::{
    Database, connect, granted, new_user, number, patient, request, run, session,
};

/// The preflight refuses with these words, and so does connecting.
pub(crate) async fn is_refused(config: PostgresConfig, check: &str, words: &str, kind: ErrorKind) {
    let found = config.preflight().await.unwrap();
    assert_eq!((found[0].check, found[0].severity), (check, Severity::Refuse), "{found:?}");
    let error = config.connect().await.unwrap_err();
    assert!(found[0].reason.contains(words) && error.to_string().contains(words), "{error}");
    assert_eq!(error.kind(), kind);
}

/// All but the note on clear text, which every test would get.
pub(crate) async fn findings(config: &PostgresConfig) -> Vec<(&'static str, Severity)> {
    let found = config.preflight().await.unwrap().into_iter();
    found.map(|it| (it.check, it.severity)).filter(|it| it.0 != "encryption").collect()
}

#[tokio::test]
async fn a_usual_database_is_fit_and_the_preflight_installs_nothing() {
    let url = Database::new().url();
    assert_eq!(findings(&patient(&url)).await, [("schema", Severity::Note)]);
    let schemas = "SELECT count(*) FROM pg_namespace WHERE nspname = 'leasehold'";
    assert_eq!(number(&session(&url).await, schemas).await, 0);
    connect(&url).await;
    assert_eq!(findings(&patient(&url)).await, [("replicas", Severity::Note)]);
}

#[tokio::test]
async fn fsync_off_is_refused_unless_it_is_allowed() {
    let server = PostgresServer::start_with(&["fsync=off", "autovacuum=off"]);
    is_refused(patient(server.url()), "persistence", "fsync is off", ErrorKind::Unsupported).await;
    let allowed = patient(server.url()).allow_fsync_off();
    let warnings = [("persistence", Severity::Warn), ("vacuum", Severity::Warn)];
    assert_eq!(findings(&allowed).await[..2], warnings);
    allowed.connect().await.unwrap();
}

#[tokio::test]
async fn another_encoding_and_a_read_only_database_are_refused() {
    let latin = Database::with("ENCODING LATIN1 TEMPLATE template0");
    is_refused(patient(latin.url()), "encoding", "LATIN1", ErrorKind::Unsupported).await;
    let read_only =
        format!("{}?options=-cdefault_transaction_read_only%3Don", Database::new().url());
    is_refused(patient(read_only), "role", "read-only", ErrorKind::Unavailable).await;
}

#[tokio::test]
async fn a_newer_schema_is_used_as_long_as_it_serves_this_client() {
    let url = Database::new().url();
    connect(&url).await;
    run(&url, "UPDATE leasehold.meta SET version = 4").await;
    connect(&url).await;
    run(&url, BACKEND_SQL).await;
    run(&url, "UPDATE leasehold.meta SET oldest_client = 4").await;
    is_refused(patient(&url), "schema", "has version 4", ErrorKind::Unsupported).await;
}

#[tokio::test]
async fn a_server_that_hides_its_timeline_is_used_with_a_warning() {
    let user = new_user();
    let database = Database::with(&format!("OWNER {user}"));
    run(&database.url(), "REVOKE EXECUTE ON FUNCTION pg_walfile_name FROM PUBLIC").await;
    let url = database.url_as(&user);
    granted(&connect(&url).await, &request("a", Duration::from_secs(1))).await;
    assert_eq!(findings(&patient(&url)).await, [("replicas", Severity::Warn)]);
}

/// Imitates a database that was moved from RDS to Aurora.
#[tokio::test]
async fn a_server_that_stops_showing_its_timeline_is_repaired_by_the_named_script() {
    let url = Database::new().url();
    run(&url, BACKEND_SQL).await;
    let reject = "CREATE FUNCTION pg_catalog.pg_current_wal_lsn() RETURNS pg_lsn
        LANGUAGE plpgsql AS $$ BEGIN RAISE object_not_in_prerequisite_state; END $$";
    // A built-in function can only be replaced after it was renamed.
    run(&url, &format!("ALTER FUNCTION pg_current_wal_lsn RENAME TO hidden; {reject}")).await;

    let found = patient(&url).preflight().await.unwrap().remove(0);
    assert_eq!((found.check, found.severity), ("lock", Severity::Refuse));
    assert!(found.remedy.contains("`leasehold schema`"), "{found}");

    run(&url, BACKEND_SQL).await;
    assert_eq!(findings(&patient(&url)).await, [("replicas", Severity::Warn)]);
}

#[tokio::test]
async fn a_ttl_above_the_failover_wait_is_a_warning_once() {
    let (log, url) = (Log::start(), Database::new().url());
    // Its task logs on this thread.
    let backend = patient(&url).runtime(Runtime::tokio()).connect().await.unwrap();
    for (key, seconds, warnings) in [("a", 30, 0), ("b", 31, 1), ("c", 60, 1)] {
        granted(&backend, &request(key, Duration::from_secs(seconds))).await;
        assert_eq!(log.count("a ttl is longer than failover_wait"), warnings);
    }
}

#[tokio::test]
async fn no_failover_wait_without_a_synchronous_standby_is_a_warning() {
    let url = Database::new().url();
    run(&url, &format!("{BACKEND_SQL} UPDATE leasehold.meta SET failover_wait = '0'")).await;
    assert_eq!(findings(&patient(&url)).await, [("replicas", Severity::Warn)]);
}

#[tokio::test]
async fn the_preflight_fails_if_a_lock_would() {
    let url = Database::new().url();
    run(&url, &format!("{BACKEND_SQL} ALTER TABLE leasehold.claims DROP holder")).await;
    assert_eq!(findings(&patient(&url)).await[0], ("lock", Severity::Refuse));

    let server = PostgresServer::start_with(&["synchronous_standby_names=missing"]);
    connect(server.url()).await;
    let config = patient(server.url()).response_timeout(Duration::from_secs(1));
    assert_eq!(findings(&config).await, [("lock", Severity::Refuse), ("replicas", Severity::Note)]);
    assert_eq!(
        server.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"),
        "0"
    );
}

#[tokio::test]
async fn a_listen_url_of_another_database_is_a_warning() {
    let (url, other) = (Database::new().url(), Database::new().url());
    assert_eq!(findings(&patient(&url).listen(&url)).await, [("schema", Severity::Note)]);
    let config = patient(&url).listen(other).response_timeout(Duration::from_secs(1));
    assert_eq!(findings(&config).await[0], ("listen", Severity::Warn));
}

#[tokio::test]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn a_listen_url_that_leads_through_pgbouncer_is_a_warning() {
    let server = PostgresServer::start();
    let pooler = Pooler::in_front_of(&server);
    let config =
        patient(pooler.url()).listen(pooler.url()).response_timeout(Duration::from_secs(1));
    assert_eq!(findings(&config).await[0], ("listen", Severity::Warn));
}
