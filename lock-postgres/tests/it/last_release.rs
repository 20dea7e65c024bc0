//! Tests a process of the last release beside a current one, which upgrades its schema.

use std::{env, fs, process::Command};

use leasehold_test_servers::PostgresServer;

use crate::support::wait_until;

#[tokio::test]
#[ignore = "in `./test versions`: it needs a program of each version"]
async fn last_release_shares_all_kinds_of_lock_on_the_upgraded_schema() {
    let server = PostgresServer::start();
    let markers = server.write("unused", "").with_file_name("markers");
    fs::create_dir(&markers).unwrap();
    let start = |variable, names: [&str; 2]| {
        let mut side = Command::new(env::var_os(variable).expect(variable));
        side.arg(server.url()).arg(&markers).args(names).spawn().unwrap()
    };
    let version = || server.try_sql("SELECT version FROM leasehold.meta");

    let mut released = start("LEASEHOLD_SIDE_RELEASED", ["released", "today"]);
    wait_until("the release installs its schema", || async { version().is_ok() }).await;
    let mut today = start("LEASEHOLD_SIDE_TODAY", ["today", "released"]);

    let statuses = [released.wait().unwrap(), today.wait().unwrap()];
    assert!(statuses.iter().all(|status| status.success()), "{statuses:?}");
    assert_eq!(version().unwrap(), "4");
}
