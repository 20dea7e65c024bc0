//! Tests what happens to the processes that a command leaves when its main process exits.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::fs;

use crate::support::{TestEnv, is_running, until};

/// A worker that logs SIGTERM, and runs until `go` exists.
const WORKER: &str = "trap 'echo TERM >> seen' TERM; trap '' HUP; echo $$ > worker
    while [ -e work -a ! -e go ]; do sleep 0.05; done; echo rest";

/// Returns a command that starts the worker behind `prefix`, and then continues with `end`.
fn leave_worker(env: &TestEnv, prefix: &str, end: &str) -> String {
    fs::write(env.file("work"), WORKER).unwrap();
    format!("{prefix} sh work & until [ -s worker ]; do sleep 0.05; done; echo $$ > main; {end}")
}

/// Asserts that the worker keeps the key after the main process has exited, and lets it finish.
fn assert_worker_keeps_key(env: &TestEnv) {
    until("the main process has exited", || !is_running(&env.wait_for_line("main")));
    assert_eq!(env.run(&["run", "-w", "0.3", "k", "true"]).status, 75);
    assert!(is_running(&env.wait_for_line("worker")));
    fs::write(env.file("go"), "").unwrap();
}

#[test]
fn background_step_keeps_the_lock() {
    for (flags, prefix, end, status) in [
        (&["run"][..], "", "exit 3", 3),
        (&["run"], "timeout 60", "exit 0", 0),
        (&["run"], "", "kill -9 $$", 137),
        (&["run", "--wait-for-all"], "setsid", "exit 0", 0),
        (&["run", "-o", "--wait-for-all"], "", "exit 0", 0),
        (&["elect"], "setsid", "exit 0", 0),
        (&["elect", "--wait-for-all"], "", "exit 1", 1),
    ] {
        let env = TestEnv::new();
        let cli = env.spawn(&[flags, &["k", "-c", &leave_worker(&env, prefix, end)]].concat());

        assert_worker_keeps_key(&env);
        let output = cli.wait();
        assert_eq!((output.status, &*output.stdout), (status, "rest\n"), "{flags:?} {end}");
        assert_eq!(env.read("seen"), "");
        assert_eq!(env.holders_and_waiters("k"), (0, 0));
    }
}

#[test]
fn step_that_outlives_an_inner_timeout_keeps_the_lock() {
    let env = TestEnv::new();
    let job = leave_worker(&env, "", "kill -ALRM $PPID; wait");
    let cli = env.spawn(&["run", "k", "timeout", "1h", "sh", "-c", &job]);

    assert_worker_keeps_key(&env);
    assert_eq!(cli.wait().status, 124);
}

#[test]
fn run_names_the_process_that_keeps_the_lock() {
    let env = TestEnv::new();
    let cli = env.spawn(&["run", "k", "-c", &leave_worker(&env, "nohup", "true")]);

    until("the worker is reported", || cli.stderr().contains("`k` stays locked"));
    let line = cli.stderr();
    assert!(line.contains(&env.wait_for_line("worker")) && line.contains("--close"), "{line}");
}

#[test]
fn daemon_does_not_keep_the_lock_however_the_job_ends() {
    for (flags, prefix) in [(&["run"][..], "setsid"), (&["run", "-o"], "nohup")] {
        for (end, status) in [("true", 0), ("kill -9 $$", 137), ("kill -HUP $PPID; wait", 129)] {
            let env = TestEnv::new();
            let job = leave_worker(&env, prefix, end);

            let output = env.run(&[flags, &["k", "-c", &job]].concat());
            assert_eq!(output.status, status, "{output:?}");
            assert_eq!(output.stderr.contains("without the lock"), prefix == "setsid");
            assert!(is_running(&env.wait_for_line("worker")));
            assert_eq!(env.holders_and_waiters("k"), (0, 0));
        }
    }
}

/// A process that has received SIGTERM from `leasehold` is cleaning up, even if it is a daemon.
#[test]
fn forwarded_sigterm_keeps_the_lock_during_the_cleanup() {
    for (flags, prefix) in
        [(&["run"][..], "setsid"), (&["run", "-o"], ""), (&["elect", "-k", "0"], "")]
    {
        let env = TestEnv::new();
        let job = leave_worker(&env, prefix, "kill $PPID; wait");
        let cli = env.spawn(&[flags, &["k", "-c", &job]].concat());

        assert_worker_keeps_key(&env);
        let output = cli.wait();
        assert_eq!((output.status, &*output.stdout), (143, "rest\n"), "{flags:?}");
        assert_eq!(env.read("seen"), "TERM\n");
    }
}

#[test]
fn elect_terminates_the_workers_of_a_failed_service() {
    let failed_reload = "trap 'exit 2' HUP; kill -HUP $PPID; wait";

    for (end, status) in [("exit 1", 1), ("kill -9 $$", 137), (failed_reload, 2)] {
        let env = TestEnv::new();
        let end = format!("until [ -e fail ]; do sleep 0.05; done; {end}");
        let leader = env.spawn(&["elect", "-k", "1", "k", "-c", &leave_worker(&env, "", &end)]);
        env.wait_for_line("main");
        let standby = env.spawn(&["elect", "k", "-c", "[ -e /proc/$(cat worker) ] || echo alone"]);
        until("the standby is queued", || env.holders_and_waiters("k") == (1, 1));

        fs::write(env.file("fail"), "").unwrap();
        assert_eq!(leader.wait().status, status);
        assert_eq!(standby.wait().stdout, "alone\n", "{end}");
        assert_eq!(env.read("seen"), "TERM\n");
    }
}
