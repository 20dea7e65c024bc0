//! Tests that each process of a job receives a signal once, whatever relays it.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::{fs, time::Duration};

use crate::support::{CliProcess, TestEnv, until};

/// Logs each SIGTERM to `$1.seen`, and runs until `go` exists. `wait` lets the trap run at once.
const WORK: &str = "trap 'echo TERM >> $1.seen' TERM; echo > $1
    while [ -e work -a ! -e go ]; do sleep 0.1 & wait $!; done";

/// Longer than the time in which `leasehold` merges equal signals.
const PAUSE: Duration = Duration::from_millis(300);

/// Starts a job with a main process and a worker behind `line`.
fn start(env: &TestEnv, line: &str) -> CliProcess {
    fs::write(env.file("work"), WORK).unwrap();
    fs::write(env.file("job"), "sh work worker & exec sh work main").unwrap();

    let cli = env.spawn_script(false, &format!("exec {line} sh job"));
    env.wait_for_line("main");
    env.wait_for_line("worker");
    cli
}

/// Waits until the main process and the worker have had this many signals, and get no more.
fn expect_signals(env: &TestEnv, expected: [usize; 2], line: &str) {
    let seen = || ["main.seen", "worker.seen"].map(|file| env.read(file).lines().count());
    until(line, || seen().iter().zip(expected).all(|(seen, expected)| *seen >= expected));
    env.sleep(PAUSE);
    assert_eq!(seen(), expected, "{line}");
}

#[test]
fn plain_timeout_around_run_sends_one_sigterm() {
    // Whether the two signals of `timeout` arrive separately depends on the scheduler.
    for _ in 0..5 {
        let env = TestEnv::new();
        let timeout = start(&env, "timeout 1h $L run k");

        timeout.signal("ALRM");
        expect_signals(&env, [1, 1], "timeout");

        fs::write(env.file("go"), "").unwrap();
        assert_eq!(timeout.wait().status, 124);
    }
}

#[test]
fn each_sigterm_arrives_once_through_nested_runs_and_timeout() {
    for (line, worker) in [
        ("$L run a $L run b", 1),
        ("$L run a $L run b $L run c", 1),
        ("$L run --signal-first a $L run b", 1),
        ("$L run a $L run --signal-first b", 0),
        ("$L run a timeout 1h", 1),
        ("$L run a timeout --foreground 1h", 1),
        ("$L run a timeout 1h $L run b", 1),
        ("$L run a timeout -s 9 1h sh -c 'shift; exec \"$@\"' sh -k", 1),
    ] {
        let env = TestEnv::new();
        let cli = start(&env, line);

        for sent in 1..=2 {
            cli.signal("TERM");
            expect_signals(&env, [sent, sent * worker], line);
        }

        fs::write(env.file("go"), "").unwrap();
        assert_eq!(cli.wait().status, 0, "{line}");
    }
}

#[test]
fn lease_loss_sends_one_more_sigterm_to_all_processes() {
    for (inner, worker) in [("$L run b", 1), ("$L run --signal-first b", 0), ("timeout 1h", 1)] {
        let env = TestEnv::new();
        let cli = start(&env, &format!("$L run --ttl 4m -k 1m a {inner}"));
        cli.signal("TERM");
        expect_signals(&env, [1, worker], inner);

        assert_eq!(env.run(&["revoke", "a"]).status, 0);
        expect_signals(&env, [2, worker + 1], inner);

        fs::write(env.file("go"), "").unwrap();
        assert_eq!(cli.wait().status, 79, "{inner}");
    }
}

/// After a signal from its `leasehold`, a daemon keeps the nested run's lock during its cleanup.
#[test]
fn nested_run_relays_sigterm_despite_a_job_argument_signal_first() {
    let env = TestEnv::new();
    fs::write(env.file("work"), WORK).unwrap();
    let job = "trap 'exit 0' TERM; setsid sh work worker & wait";
    let line = format!("exec $L run --ttl 4m -k 1m a $L run b sh -c \"{job}\" --signal-first");
    let cli = env.spawn_script(false, &line);
    env.wait_for_line("worker");

    assert_eq!(env.run(&["revoke", "a"]).status, 0);
    expect_signals(&env, [0, 1], job);
    assert_eq!(env.holders_and_waiters("b"), (1, 0));

    fs::write(env.file("go"), "").unwrap();
    assert_eq!(cli.wait().status, 79);
}

#[test]
fn sigterm_starts_the_kill_timer_of_an_inner_timeout() {
    for flags in ["-k 0.2", "-s TERM -vk0.2", "--signal TERM --kill-after=0.2"] {
        let env = TestEnv::new();
        let cli = start(&env, &format!("$L run k timeout {flags} 1h"));

        cli.signal("TERM");
        assert_eq!(cli.wait().status, 137, "{flags}");
    }
}

#[test]
fn kill_remaining_sends_no_second_sigterm() {
    for inner in ["", "$L run --signal-first b"] {
        let env = TestEnv::new();
        // The wrapper outlasts the time in which equal signals are merged.
        let wrapper = r#"sh -c 'trap "sleep 0.2; exit 3" TERM; "$@" & wait' sh"#;
        let line = format!("$L run --kill-remaining --ttl 4m -k 1m a {wrapper} {inner}");
        let cli = start(&env, &line);

        cli.signal("TERM");
        // A worker that the first signal has missed still needs one, which reaches all processes.
        expect_signals(&env, [if inner.is_empty() { 1 } else { 2 }, 1], &line);

        fs::write(env.file("go"), "").unwrap();
        assert_eq!(cli.wait().status, 3, "{line}");
    }
}

/// The nested run inherits the worker, and does not regard it as a part of its command.
#[test]
fn sigterm_reaches_a_process_that_a_nested_run_has_inherited() {
    let env = TestEnv::new();
    fs::write(env.file("work"), WORK).unwrap();
    let job = "sh work worker & exec $L run b sh work main";
    let cli = env.spawn_script(false, &format!("exec $L run a -c '{job}'"));
    env.wait_for_line("main");
    env.wait_for_line("worker");

    cli.signal("TERM");
    expect_signals(&env, [1, 1], job);
}
