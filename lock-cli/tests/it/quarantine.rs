//! Tests `run` on a server in quarantine.

use std::time::Duration;

use leasehold_test_servers::PostgresServer;

use crate::{
    postgres::use_postgres,
    support::{TestEnv, until},
};

/// Starts a server that logs its requests, and pauses new locks as after a failover.
fn quarantined_postgres(env: &TestEnv) -> PostgresServer {
    let server = PostgresServer::start_with(&["log_statement=all"]);
    assert_eq!(
        env.spawn_with(&["run", "first", "true"], use_postgres(&server.url())).wait().status,
        0
    );
    server.sql("UPDATE leasehold.meta SET closed_until = leasehold.clock() + 600000000");
    server
}

#[test]
fn nonblocking_run_sends_no_request_without_its_min_hold() {
    let env = TestEnv::new();
    let server = quarantined_postgres(&env);
    let requests = || server.log().matches(r#""op":"acquire","keys":["report"]"#).count();

    let args = ["run", "--verbose", "--min-hold", "5m", "report", "echo", "ran"];
    let host = env.spawn_with(&args, use_postgres(&server.url()));
    until("the quarantine is reported", || host.stderr().contains("is in quarantine"));
    server.sql("UPDATE leasehold.meta SET closed_until = 0");

    let output = host.wait();
    assert_eq!((output.status, &*output.stdout), (0, "ran\n"), "{}", output.stderr);
    assert!(
        output.stderr.contains("key=`report`, reason=`quarantine`, retry_after="),
        "{output:?}"
    );
    assert!(requests() > 1);
    assert_eq!(server.log().matches(r#""hold":300000000"#).count(), requests());
}

#[test]
fn run_fails_if_quarantine_exceeds_server_wait() {
    let env = TestEnv::new();
    let server = quarantined_postgres(&env);

    // Two requests of half this hold would take 14 s.
    let started = env.now();
    let hosts = ["--min-hold=14", "--nonblock", "--wait=60"].map(|flag| {
        env.spawn_with(
            &["run", flag, "--server-wait=8", "report", "true"],
            use_postgres(&server.url()),
        )
    });

    for host in hosts {
        let output = host.wait();
        let elapsed = env.now().since(started);
        assert!(output.status == 69 && output.stderr.contains("reason=`quarantine`"), "{output:?}");
        assert!(
            (Duration::from_secs(8)..Duration::from_secs(14)).contains(&elapsed),
            "{elapsed:?}"
        );
    }
}
