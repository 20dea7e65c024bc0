//! Tests job control: a terminal suspends `leasehold` only together with the whole command.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::fs;

use crate::support::{CliProcess, TestEnv, is_running, signal, until};

/// A line for a job that waits until no thread of `leasehold` has SIGTSTP pending or is in its
/// handler. A signal that is handled after the job has exited suspends `leasehold`, as it should.
const UNTIL_HANDLED: &str =
    "while grep -Eq '^(ShdPnd|SigBlk):.*[89a-f]....$' /proc/$PPID/task/*/status; do :; done";

/// Runs `line` in a shell with job control. When the shell has its terminal back, it writes
/// `stopped` and waits for Enter. Then it continues the job, and writes its `status`.
///
/// `sh work` is a worker that ends when `enough` is written. It starts no process: a shell that
/// waits for the `exec` of a stopped child does not show as stopped.
fn spawn_shell(env: &TestEnv, line: &str) -> CliProcess {
    fs::write(env.file("work"), "mkfifo enough; echo $$ > worker; read line < enough").unwrap();
    env.spawn_script(true, &format!("set -m; {line}; echo > stopped; read; fg; echo $? > status"))
}

fn wait_for_suspension(env: &TestEnv, worker: &str) {
    env.wait_for_line("stopped");
    let state = || fs::read_to_string(format!("/proc/{worker}/status")).unwrap();
    until("the worker stops", || state().contains("T (stopped)"));
}

fn assert_resumes_and_succeeds(env: &TestEnv, mut shell: CliProcess) {
    shell.send_keys("\n");
    let _fifo_writer = env.spawn_script(false, "echo > enough");
    assert_eq!(env.wait_for_line("status"), "0", "{}", shell.stdout());
}

/// `setsid` takes the worker out of the group that the terminal stops.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's /proc and tools")]
fn ctrl_z_suspends_all_processes_and_fg_needs_a_valid_lease() {
    for ttl in ["60s", "3s"] {
        let env = TestEnv::new();
        let mut shell =
            spawn_shell(&env, &format!("$L run --ttl {ttl} k -c 'setsid sh work & wait'"));
        let worker = env.wait_for_line("worker");

        shell.send_keys("\x1a");
        wait_for_suspension(&env, &worker);

        if ttl == "60s" {
            assert_resumes_and_succeeds(&env, shell);
            continue;
        }

        until("the lease expires", || env.holders_and_waiters("k") == (0, 0));
        until("the worker is killed, before `fg` could continue it", || !is_running(&worker));
        shell.send_keys("\n");
        assert_eq!(env.wait_for_line("status"), "79", "{}", shell.stdout());
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's /proc and tools")]
fn ctrl_z_works_if_main_process_has_exited_or_does_not_stop() {
    for line in [
        "$L run --wait-for-all k -c 'sh work &'",
        "$L run --wait-for-all k -c 'setsid sh work &'",
        "$L run k timeout 1h sh work",
        "$L run k -c 'trap : TSTP; sh work'",
    ] {
        let env = TestEnv::new();
        let mut shell = spawn_shell(&env, line);
        let worker = env.wait_for_line("worker");

        shell.send_keys("\x1a");
        wait_for_suspension(&env, &worker);
        assert_resumes_and_succeeds(&env, shell);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's /proc and tools")]
fn background_terminal_access_suspends_all_processes() {
    for access in ["stty -echo", "read line"] {
        let env = TestEnv::new();
        let job = format!("setsid sh work & until [ -s worker ]; do :; done; {access} < /dev/tty");

        let _shell = spawn_shell(&env, &format!("$L run --ttl 3 k -c '{job}' & wait"));
        let worker = env.wait_for_line("worker");
        wait_for_suspension(&env, &worker);
        until("the worker is killed with its lease", || !is_running(&worker));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's /proc and tools")]
fn ctrl_z_suspends_a_former_leader_that_is_waiting() {
    let env = TestEnv::new();
    let mut shell = spawn_shell(&env, "$L elect k -c 'echo $PPID > wrapper; exec sleep 60'");
    let wrapper = env.wait_for_line("wrapper");
    let _next = env.spawn(&["run", "k", "-c", "echo > next; exec sleep 60"]);
    until("the next holder is queued", || env.holders_and_waiters("k") == (1, 1));

    assert_eq!(env.run(&["revoke", "k"]).status, 0);
    env.wait_for_line("next");
    until("the candidate waits", || env.holders_and_waiters("k") == (1, 1));

    shell.send_keys("\x1a");
    wait_for_suspension(&env, &wrapper);
    signal(&wrapper, "KILL");
}

/// The command ignores SIGTSTP, and sends it to its own process group as soon as it starts.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's /proc and tools")]
fn ctrl_z_while_the_command_starts_does_not_hang() {
    let env = TestEnv::new();
    let job = "trap '' TSTP; i=0; while [ $i -lt 2000 ]; do kill -TSTP 0; i=$((i + 1)); done";
    fs::write(env.file("job"), format!("{job}; {UNTIL_HANDLED}")).unwrap();

    let rounds = "set -m; for i in $(seq 20); do $L run k sh job || exit; echo > done$i; done";
    let _shell = env.spawn_script(true, rounds);
    for round in 1..=20 {
        env.wait_for_line(&format!("done{round}"));
    }
}

/// The job runs for 1.3 s because `leasehold` gives a command one second to stop, and then inspects
/// its processes on each SIGCHLD.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's /proc and tools")]
fn exit_of_command_that_ignores_ctrl_z_suspends_nothing() {
    let env = TestEnv::new();
    let job = format!(
        "trap '' TSTP; kill -TSTP 0; {UNTIL_HANDLED}
        (sleep 1.3; echo > $1) & until [ -e $1 ]; do kill -CHLD $PPID; done"
    );
    fs::write(env.file("job"), job).unwrap();

    let rounds = "set -m; for i in 1 2 3; do $L run k sh job $i || break; done; echo $i $? > ended";
    let _shell = env.spawn_script(true, &format!("{rounds}; jobs -s > stopped; echo > done"));
    env.wait_for_line("done");
    assert_eq!((&*env.wait_for_line("ended"), &*env.read("stopped")), ("3 0", ""));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's /proc and tools")]
fn retries_are_reported_only_on_a_terminal() {
    let env = TestEnv::new();
    let missing = env.file("missing").display().to_string();

    for url in [format!("redis+unix://{missing}"), format!("host={missing} dbname=shop")] {
        let script =
            format!("LEASEHOLD_REDIS_QUARANTINE= $L --url '{url}' run --server-wait 1 k true");
        let at_terminal = env.spawn_script(true, &script);
        let under_cron = env.spawn_script(false, &script).wait();

        assert_eq!((under_cron.status, under_cron.stderr.lines().count()), (69, 1));
        let screen = at_terminal.wait().stdout;
        assert_eq!(screen.matches("no lock yet, trying again").count(), 1, "{screen}");
    }
}
