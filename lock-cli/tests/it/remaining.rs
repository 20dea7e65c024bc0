//! Tests what happens to the processes that a command leaves when its main process exits.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::fs;

use crate::support::{TestEnv, is_running, until};

/// A worker that logs SIGTERM, and runs until `go` exists.
const WORKER: &str = "trap 'echo TERM >> seen' TERM; trap '' HUP INT QUIT; echo $$ > worker
    while [ -e work -a ! -e go ]; do sleep 0.05; done; echo rest";

/// Runs its arguments without the descriptors that it has inherited, as Python does.
const CLOSING: &str = r#"bash -c 'for fd in {3..64}; do exec {fd}>&-; done; exec "$@"' bash"#;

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
        (&["run"], "", "exit 141", 141),
        (&["run", "--wait-for-all"], "setsid", "exit 0", 0),
        (&["run", "--wait-for-all"], CLOSING, "exit 0", 0),
        (&["run", "-o", "--wait-for-all"], "", "exit 0", 0),
        (&["elect"], "setsid", "exit 0", 0),
        (&["elect"], CLOSING, "exit 0", 0),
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

/// Cron would mail the line after every successful run.
#[test]
fn run_names_a_short_step_only_if_verbose_or_on_a_terminal() {
    for (terminal, flag) in [(false, "--verbose"), (true, "")] {
        let env = TestEnv::new();
        fs::write(env.file("job"), leave_worker(&env, "", "true")).unwrap();
        let cli = env.spawn_script(terminal, &format!("$L run {flag} k sh job 2>&1"));

        until("the worker is reported", || cli.stdout().contains("`k` stays locked"));
        assert!(cli.stdout().contains(&env.wait_for_line("worker")), "{}", cli.stdout());
    }

    let output = TestEnv::new().run(&["run", "k", "-c", "sleep 3 &"]);
    assert_eq!((output.status, &*output.stderr), (0, ""));
}

#[test]
fn daemon_does_not_keep_the_lock_after_a_normal_exit() {
    for (flags, prefix) in
        [(&["run"][..], "setsid"), (&["run"], CLOSING), (&["run", "-o"], "nohup")]
    {
        for (end, status) in [
            ("true", 0),
            ("exit 3", 3),
            ("exit 130", 130),
            ("bash -o pipefail -c 'yes | head -1'; exit", 141),
            ("ulimit -c 0; sh -c 'kill -SEGV $$'; exit", 139),
        ] {
            let env = TestEnv::new();
            let job = leave_worker(&env, prefix, end);

            let output = env.run(&[flags, &["k", "-c", &job]].concat());
            assert_eq!(output.status, status, "{output:?}");
            assert_eq!(output.stderr.contains("without the lock"), prefix != "nohup");
            assert!(is_running(&env.wait_for_line("worker")));
            assert_eq!(env.holders_and_waiters("k"), (0, 0));
        }
    }
}

/// The job's own work can be in another session, as it is behind `su -c`.
#[test]
fn all_processes_keep_the_lock_after_a_signal() {
    for (flags, prefix) in [(&["run"][..], "setsid"), (&["run"], CLOSING), (&["run", "-o"], "")] {
        for (end, status) in [
            ("kill -9 $$", 137),
            ("kill -USR1 $$", 138),
            ("sh -c 'kill $$'; exit", 143),
            ("sh -c 'kill -9 $$'; exit", 137),
            ("kill -HUP $PPID; wait", 129),
            ("trap 'exit 0' INT; kill -INT $PPID; wait", 0),
            ("trap 'exit 1' QUIT; kill -QUIT $PPID; wait", 1),
        ] {
            let env = TestEnv::new();
            let cli = env.spawn(&[flags, &["k", "-c", &leave_worker(&env, prefix, end)]].concat());

            assert_worker_keeps_key(&env);
            let output = cli.wait();
            assert_eq!((output.status, &*output.stdout), (status, "rest\n"), "{flags:?} {end}");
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
fn sigterm_during_the_wait_for_a_step_keeps_the_lock_for_a_cleanup() {
    let env = TestEnv::new();
    let job = leave_worker(&env, CLOSING, "sleep 60 &");
    let cli = env.spawn(&["run", "--verbose", "k", "-c", &job]);
    until("the step is reported", || cli.stderr().contains("`k` stays locked"));

    cli.signal("TERM");
    env.wait_for_line("seen");
    assert_worker_keeps_key(&env);
    assert_eq!(cli.wait().stdout, "rest\n");
}

#[test]
fn elect_keeps_the_lock_for_workers_if_a_forwarded_signal_kills_the_service() {
    let env = TestEnv::new();
    let job = leave_worker(&env, "", "kill $PPID; wait");
    let cli = env.spawn(&["elect", "--signal-first", "-k", "0", "k", "-c", &job]);

    assert_worker_keeps_key(&env);
    assert_eq!((cli.wait().status, &*env.read("seen")), (143, ""));
}

#[test]
fn elect_terminates_the_workers_of_a_failed_service() {
    let survived_sigquit = "trap 'quit=1' QUIT; kill -QUIT $PPID
        until [ $quit ]; do sleep 0.05; done; exit 1";

    for (flags, end, status) in [
        (&[][..], "exit 1", 1),
        (&[], "kill -9 $$", 137),
        (&[], "trap 'exit 2' HUP; kill -HUP $PPID; wait", 2),
        (&["--signal-first"], "kill -HUP $PPID; wait", 129),
        (&["--signal-first"], survived_sigquit, 1),
        (&["--signal-first"], "trap 'kill -9 $$' TERM; kill $PPID; wait", 137),
    ] {
        let env = TestEnv::new();
        let end = format!("until [ -e fail ]; do sleep 0.05; done; {end}");
        let job = leave_worker(&env, "", &end);
        let leader = env.spawn(&[&["elect", "-k", "1"], flags, &["k", "-c", &job]].concat());
        env.wait_for_line("main");
        let standby = env.spawn(&["elect", "k", "-c", "[ -e /proc/$(cat worker) ] || echo alone"]);
        until("the standby is queued", || env.holders_and_waiters("k") == (1, 1));

        fs::write(env.file("fail"), "").unwrap();
        assert_eq!(leader.wait().status, status);
        assert_eq!(standby.wait().stdout, "alone\n", "{end}");
        assert_eq!(env.read("seen"), "TERM\n");
    }
}
