//! Tests cron jobs and admin commands on a server that responds slowly.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::{
    io::{self, Read as _, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    sync::{Arc, Once},
    thread,
    time::Duration,
};

use leasehold_test_servers::{PostgresServer, Relay};

use crate::{
    postgres::use_postgres,
    support::{CliProcess, TestEnv, until},
};

/// Asserts that exactly one of two hosts runs a cron job, and that concurrent non-blocking runs on
/// other keys succeed.
fn assert_job_runs_once(start: impl Fn(&[&str]) -> CliProcess) {
    let args = ["run", "-n", "--min-hold", "5m", "report", "echo", "ran"];
    let hosts = [start(&args), start(&args)];
    let others = [&["run", "-n", "plain", "echo"][..], &["run", "-n", "-s", "shared", "echo"]];
    let others = others.map(&start);

    until("keys are granted", || others.iter().any(|host| !host.stdout().is_empty()));
    // Its mark takes two more round trips.
    until("the job runs", || hosts.iter().any(|host| !host.stdout().is_empty()));
    for host in others {
        let output = host.wait();
        assert_eq!((output.status, &*output.stderr), (0, ""));
    }

    let mut results =
        hosts.map(|host| host.wait()).map(|output| (output.status, output.stdout + &output.stderr));
    results.sort();
    assert_eq!(results, [(0, "ran\n".to_owned()), (75, String::new())]);
}

#[test]
fn slow_redis_responses_skip_no_job() {
    let env = TestEnv::new();
    assert_eq!(env.run(&["run", "first", "true"]).status, 0);
    let relay = Relay::to(&env.server);
    relay.delay(Duration::from_millis(1_200));

    assert_job_runs_once(|args| env.spawn(&[&["--url", &relay.url()], args].concat()));
}

#[test]
fn slow_postgres_responses_skip_no_job() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    assert_eq!(
        env.spawn_with(&["run", "first", "true"], use_postgres(&server.url())).wait().status,
        0
    );
    let relay = Relay::to_postgres(&server, "postgres");
    // The first attempt takes two round trips, which exceeds the `op_timeout`.
    relay.delay(Duration::from_millis(700));

    assert_job_runs_once(|args| env.spawn_with(args, use_postgres(&relay.url())));
}

#[test]
fn stalled_postgres_commits_skip_no_job() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let start = |args: &[&str]| env.spawn_with(args, use_postgres(&server.url()));
    let set_standby = |name: &str| {
        server.sql(&format!("ALTER SYSTEM SET synchronous_standby_names = '{name}'"));
        server.sql("SELECT pg_reload_conf()");
    };
    assert_eq!(start(&["run", "first", "true"]).wait().status, 0);

    set_standby("absent");
    env.sleep(Duration::from_secs(1));
    let args = ["run", "-n", "report", "echo", "ran"];
    let hosts = [start(&args), start(&args)];
    let commits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    until("the grant waits for its commit", || server.sql(commits) != "0");
    env.sleep(Duration::from_secs(5));
    set_standby("");

    let mut results =
        hosts.map(CliProcess::wait).map(|output| (output.status, output.stdout + &output.stderr));
    results.sort();
    assert_eq!(results, [(0, "ran\n".to_owned()), (75, String::new())]);
}

/// Starts a proxy and returns its URL. The proxy calls `fault` just before it forwards the first
/// request for the key `report`, since an earlier fault would affect connecting.
fn proxy_with_fault(port: u16, fault: impl Fn() + Send + Sync + 'static) -> io::Result<String> {
    let first_request = Once::new();
    proxy(port, move |bytes| {
        if bytes.contains("{report}") {
            first_request.call_once(&fault);
        }
        true
    })
}

/// Starts a proxy and returns its URL. It discards the requests and responses that don't pass.
pub(crate) fn proxy(
    port: u16,
    passes: impl Fn(&str) -> bool + Send + Sync + 'static,
) -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("redis://{}", listener.local_addr()?);
    let pump = Arc::new(move |mut from: &TcpStream, mut to: &TcpStream| {
        let mut bytes = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut bytes) {
            if passes(&String::from_utf8_lossy(&bytes[..length])) {
                to.write_all(&bytes[..length])?;
            }
        }
        to.shutdown(Shutdown::Both)
    });

    thread::spawn(move || -> io::Result<()> {
        loop {
            let client = Arc::new(listener.accept()?.0);
            let server = Arc::new(TcpStream::connect(("127.0.0.1", port))?);
            for (from, to) in [(Arc::clone(&client), Arc::clone(&server)), (server, client)] {
                let pump = Arc::clone(&pump);
                thread::spawn(move || pump(&from, &to));
            }
        }
    });
    Ok(url)
}

#[test]
fn nonblocking_run_fails_early_if_server_stops_responding() {
    let env = TestEnv::new();
    let relay = Relay::to_port(env.server.listen());
    let url = proxy_with_fault(relay.port(), move || relay.partition()).unwrap();

    // The error names the timeout that fired, which must be the backend's and not this one.
    let host = env.spawn_with(&["--url", &url, "run", "-n", "report", "true"], |command| {
        command.env("LEASEHOLD_OP_TIMEOUT", "1300ms");
    });
    let output = host.wait();
    assert!(output.status == 69 && output.stderr.contains("response_timeout"), "{output:?}");
}

/// Returns the URL of a proxy that pauses the server's writes for 5 s at the key `report`.
fn proxy_with_write_pause(env: &TestEnv) -> String {
    let admin = TcpStream::connect(("127.0.0.1", env.server.listen())).unwrap();
    let pause = move || {
        (&admin).write_all(b"CLIENT PAUSE 5000 WRITE\r\n").unwrap();
        (&admin).read_exact(&mut [0; "+OK\r\n".len()]).unwrap();
    };
    proxy_with_fault(env.server.listen(), pause).unwrap()
}

#[test]
fn redis_write_pause_skips_no_job() {
    let env = TestEnv::new();
    let url = proxy_with_write_pause(&env);

    let started = env.now();
    let output = env.run(&["--url", &url, "run", "-n", "report", "echo", "ran"]);
    assert!(env.now().since(started) > Duration::from_secs(4), "{output:?}");
    assert_eq!((output.status, &*output.stdout, &*output.stderr), (0, "ran\n", ""));
}

#[test]
fn revoke_outlasts_a_redis_write_pause() {
    let env = TestEnv::new();
    assert_eq!(env.run(&["run", "--min-hold", "5m", "report", "true"]).status, 0);
    let url = proxy_with_write_pause(&env);

    let started = env.now();
    let output = env.run(&["--url", &url, "revoke", "report"]);
    assert_eq!((output.status, &*output.stdout, &*output.stderr), (0, "1\n", ""));
    assert!(env.now().since(started) > Duration::from_secs(4), "{output:?}");
}

#[test]
fn admin_commands_obey_op_timeout() {
    let env = TestEnv::new();
    let relay = Relay::to(&env.server);
    relay.delay(Duration::from_millis(20));

    for args in [&["list"][..], &["inspect", "k"], &["revoke", "k"]] {
        let error_with = |timeout: &str| {
            let host = env.spawn_with(args, |command| {
                command.env("LEASEHOLD_REDIS_URL", relay.url());
                command.env("LEASEHOLD_OP_TIMEOUT", timeout);
            });
            host.wait().stderr
        };

        assert!(error_with("5ms").contains("no answer within 5ms"), "{args:?}");
        assert!(error_with("61s").contains("LEASEHOLD_OP_TIMEOUT"), "{args:?}");
        assert_eq!(error_with("60s"), "");
    }
}
