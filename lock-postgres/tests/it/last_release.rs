//! Tests a process of the last release beside a current one.

use std::{env, fs, process::Command};

use leasehold_postgres::BACKEND_SQL;
use leasehold_test_servers::PostgresServer;

use crate::{
    confirmations::NOTE_STANDBY,
    long_ttls::{LOSE_LEASES, MINUTE, age_pause},
    support::{connect, execute, wait_until},
};

/// Runs both programs on the same keys. The release starts first.
async fn assert_versions_share_locks(server: &PostgresServer) {
    let markers = server.write("unused", "").with_file_name("markers");
    fs::create_dir(&markers).unwrap();
    let start = |variable, names: [&str; 2]| {
        let mut side = Command::new(env::var_os(variable).expect(variable));
        side.arg(server.url()).arg(&markers).args(names).spawn().unwrap()
    };
    let version = || server.try_sql("SELECT version FROM leasehold.meta");

    let mut released = start("LEASEHOLD_SIDE_RELEASED", ["released", "today"]);
    wait_until("a schema is installed", || async { version().is_ok() }).await;
    let mut today = start("LEASEHOLD_SIDE_TODAY", ["today", "released"]);

    let statuses = [released.wait().unwrap(), today.wait().unwrap()];
    assert!(statuses.iter().all(|status| status.success()), "{statuses:?}");
    assert_eq!(version().unwrap(), "5");
}

#[tokio::test]
#[ignore = "in `./test versions`: it needs a program of each version"]
async fn last_release_shares_all_kinds_of_lock_on_the_upgraded_schema() {
    assert_versions_share_locks(&PostgresServer::start()).await;
}

/// The responses then have messages that the release does not know.
#[tokio::test]
#[ignore = "in `./test versions`: it needs a program of each version"]
async fn last_release_starts_on_the_current_schema_while_long_ttls_wait() {
    let server = PostgresServer::start();
    let url = server.url();
    execute(&url, &format!("{BACKEND_SQL} {LOSE_LEASES}")).await;
    connect(&url).await;
    execute(&url, NOTE_STANDBY).await;
    age_pause(&url, MINUTE * 2).await;

    assert_versions_share_locks(&server).await;
}
