//! Tests `run` and the queries on a server in quarantine.

use std::time::Duration;

use leasehold_test_servers::PostgresServer;

use crate::{
    postgres::use_postgres,
    support::{Output, TestEnv, until},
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
    until("the quarantine is reported", || host.stderr().contains("reason=`quarantine`"));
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

#[test]
fn queries_show_held_keys_and_call_none_free() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let start = |args: &[&str]| env.spawn_with(args, use_postgres(&server.url()));
    assert_eq!(start(&["run", "--min-hold", "1h", "held", "true"]).wait().status, 0);
    server.sql("UPDATE leasehold.meta SET closed_until = leasehold.clock() + 600000000");
    let listener = start(&["elect", "--listen", "free"]);

    for args in [&["inspect", "free"][..], &["inspect", "--json", "free"], &["revoke", "free"]] {
        let output = start(args).wait();
        assert_eq!((output.status, &*output.stdout), (69, ""), "{args:?}");
        assert!(output.stderr.contains("in quarantine"), "{output:?}");
    }
    let listed = start(&["list"]).wait();
    assert!(listed.status == 69 && listed.stdout.contains("held"), "{listed:?}");
    let held = start(&["inspect", "-q", "held"]).wait();
    assert_eq!((held.status, &*held.stderr), (0, ""));
    assert_eq!(listener.stdout() + &listener.stderr(), "");

    server.sql("UPDATE leasehold.meta SET closed_until = 0");
    until("the vacancy is announced", || listener.stdout() == "nobody\n");
    assert_eq!(start(&["list"]).wait().status, 0);
}

#[test]
fn inspect_and_revoke_fail_if_shared_holders_may_be_missing() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let run = |args: &[&str]| env.spawn_with(args, use_postgres(&server.url())).wait();
    let _holder = env.spawn_with(
        &["run", "--limit", "3", "sem", "-c", "echo > held; sleep 60"],
        use_postgres(&server.url()),
    );
    env.wait_for_line("held");
    assert_eq!(run(&["inspect", "sem"]).status, 0);

    server.sql("UPDATE leasehold.meta SET closed_until = leasehold.clock() + 600000000");
    let inspected = run(&["inspect", "sem"]);
    assert_eq!((inspected.status, inspected.stdout.lines().count()), (69, 2), "{inspected:?}");
    assert!(inspected.stderr.contains("may not show all leases yet"), "{inspected:?}");
    assert_eq!(run(&["inspect", "-q", "sem"]).status, 0);

    let revoked = run(&["revoke", "sem"]);
    assert!(revoked.status == 69 && revoked.stderr.contains("revoked 1 of"), "{revoked:?}");
}

/// The variables say that an enclosing `run` holds the key, so this one inspects it first.
#[test]
fn nested_run_waits_for_the_end_of_a_quarantine() {
    let env = TestEnv::new();
    let server = quarantined_postgres(&env);
    let host = env.spawn_with(&["run", "--verbose", "k", "true"], |command| {
        use_postgres(&server.url())(command);
        command.envs([("LEASEHOLD_KEY", "k"), ("LEASEHOLD_TOKEN", "1")]);
    });
    until("the quarantine is reported", || host.stderr().contains("reason=`quarantine`"));

    server.sql("UPDATE leasehold.meta SET closed_until = 0");
    assert_eq!(host.wait().status, 0);
}

/// Runs a command on Redis with the default quarantine, which the other tests turn off.
fn run_on_redis(env: &TestEnv, args: &[&str], full_quarantine: &str) -> Output {
    let process = env.spawn_with(args, |command| {
        command.env_remove("LEASEHOLD_REDIS_QUARANTINE");
        command.env("LEASEHOLD_REDIS_FULL_QUARANTINE", full_quarantine);
    });
    process.wait()
}

/// The services use a full quarantine, of which these commands know nothing.
#[test]
fn queries_never_end_a_quarantine_on_redis() {
    let env = TestEnv::new();
    for args in [&["check"][..], &["inspect", "k"], &["list"], &["revoke", "k"]] {
        let output = run_on_redis(&env, args, "off");
        assert!(
            output.status <= 1 && !output.stderr.contains("quarantine"),
            "{args:?}: {output:?}"
        );
    }

    let refused = run_on_redis(&env, &["run", "-n", "k", "true"], "on");
    assert!(refused.status == 69 && refused.stderr.contains("in quarantine"), "{refused:?}");
    assert_eq!(run_on_redis(&env, &["inspect", "k"], "off").status, 69);
}
