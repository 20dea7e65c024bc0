//! Tests runs inside other runs of the same key.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::fs;

use leasehold_test_servers::PostgresServer;

use crate::support::{CliProcess, Output, TestEnv, until};

/// Starts `leasehold run OUTER`, whose command runs `leasehold run INNER` once `go` exists.
fn start_nested(env: &TestEnv, outer: &str, inner: &str) -> CliProcess {
    let job = format!("echo > held; until [ -e go ]; do sleep 0.05; done; $L run {inner} echo ran");
    let cli = env.spawn_script(false, &format!("exec $L run {outer} -c '{job}'"));
    env.wait_for_line("held");
    cli
}

fn assert_rejected(output: &Output) {
    assert!(output.status == 64 && output.stderr.contains("wait for itself"), "{output:?}");
}

#[test]
fn nested_run_that_its_outer_runs_block_is_rejected() {
    let env = TestEnv::new();

    for line in [
        "k $L run k",
        "k $L run -n k",
        "k $L run a $L run 'b c' $L run k",
        "'k 1' $L run a $L run -s 'k 1'",
        "-s k $L run a $L run k",
        "--limit 1 k $L run --limit 1 k",
        "--limit 1 k $L run -s k",
        "--limit 2 k $L run --limit 2 k $L run a $L run --limit 2 k",
    ] {
        assert_rejected(&env.spawn_script(false, &format!("exec $L run {line} true")).wait());
    }
}

#[test]
fn nested_run_that_fits_succeeds() {
    let env = TestEnv::new();

    for line in [
        "a $L run b $L run c",
        "-s k $L run a $L run -s k",
        "--limit 2 k $L run --limit 2 k",
        "k env LEASEHOLD_REDIS_PREFIX=other $L run k",
    ] {
        let output = env.spawn_script(false, &format!("exec $L run {line} echo ran")).wait();
        assert_eq!((output.status, &*output.stdout, &*output.stderr), (0, "ran\n", ""), "{line}");
    }
}

#[test]
fn nested_request_behind_a_waiting_writer_is_rejected() {
    for mode in ["-s k", "--limit 2 k"] {
        let env = TestEnv::new();
        let reader = start_nested(&env, mode, mode);
        let writer = env.spawn(&["run", "k", "true"]);
        until("the writer is queued", || env.holders_and_waiters("k") == (1, 1));

        fs::write(env.file("go"), "").unwrap();
        assert_rejected(&reader.wait());
        assert_eq!(writer.wait().status, 0);
    }
}

#[test]
#[cfg(feature = "__slow_tests")]
fn nested_reader_behind_a_writer_is_rejected_on_postgres() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    // Without the variable, and with `-o`, the writer is like one on another host.
    let job = "env -u LEASEHOLD_KEY $L run k true &
        until $L inspect k | grep -q waits; do :; done; $L run -s k true";
    let script = format!(
        "unset ${{!LEASEHOLD_*}}; LEASEHOLD_POSTGRES_URL='{}' exec $L run -o -s k -c '{job}'",
        server.url()
    );

    let output = env.spawn_script(false, &script).wait();
    assert_rejected(&output);
    assert!(output.stderr.contains("an earlier request waits"), "{output:?}");
}

/// A writer that arrives later is behind the nested run in the queue, so it does not block it.
#[test]
fn nested_run_waits_for_the_permit_of_another_holder() {
    let env = TestEnv::new();
    let other = env.spawn(&["run", "--limit", "2", "k", "-c", "echo > other; exec sleep 60"]);
    env.wait_for_line("other");
    let nested = start_nested(&env, "--limit 2 k", "--limit 2 k");

    fs::write(env.file("go"), "").unwrap();
    until("the nested run is queued", || env.holders_and_waiters("k") == (2, 1));
    let writer = env.spawn(&["run", "k", "true"]);
    until("the writer is queued", || env.holders_and_waiters("k") == (2, 2));
    until("the wait is reported", || nested.stderr().contains("waiting for another holder"));

    other.signal("TERM");
    let output = nested.wait();
    assert_eq!((output.status, &*output.stdout), (0, "ran\n"), "{output:?}");
    assert_eq!(output.stderr.lines().count(), 1);
    assert_eq!(writer.wait().status, 0);
}

/// The outer run is frozen, so the server lacks its lease when the nested run starts.
#[test]
#[cfg(feature = "__slow_tests")]
fn nested_run_that_starts_in_a_quarantine_is_rejected() {
    let mut env = TestEnv::new();
    let job = "echo > held; until [ -e go ]; do sleep 0.05; done
        LEASEHOLD_REDIS_FULL_QUARANTINE=on $L run --verbose k true";
    let script = format!("unset LEASEHOLD_REDIS_QUARANTINE; exec $L run k -c '{job}'");
    let outer = env.spawn_script(false, &script);
    env.wait_for_line("held");

    outer.signal("STOP");
    env.server.restart_empty();
    fs::write(env.file("go"), "").unwrap();
    until("the quarantine is reported", || outer.stderr().contains("trying again"));

    outer.signal("CONT");
    assert_rejected(&outer.wait());
}
