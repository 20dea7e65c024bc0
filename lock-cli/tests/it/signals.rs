//! Tests signal forwarding, and the watchdog of a killed or frozen `leasehold`.

use std::time::Duration;

use crate::support::{TestEnv, is_running, until};

#[test]
fn signal_terminates_all_processes_and_releases_the_lock() {
    let env = TestEnv::new();

    for (name, status) in [("TERM", 143), ("HUP", 129)] {
        let file = format!("{name}.pid");
        let script = format!("sleep 60 & echo $$ $! > {file}; wait; true");
        let cli = env.spawn(&["run", "k", "-c", &script]);
        let pids = env.wait_for_line(&file);

        cli.signal(name);
        let output = cli.wait();
        assert_eq!((output.status, &*output.stderr), (status, ""), "{name}");
        assert_eq!(output.signal, Some(status - 128), "leasehold must re-raise the signal");
        for pid in pids.split(' ') {
            assert!(!is_running(pid), "{pid} of {pids} runs after {name}");
        }
        assert_eq!(env.run(&["run", "-n", "k", "true"]).status, 0);
    }
}

#[test]
fn command_that_handles_sigterm_sets_the_exit_status() {
    let env = TestEnv::new();
    let script = "trap 'echo bye; exit 7' TERM; echo > ready; while :; do sleep 0.1; done";
    let cli = env.spawn(&["run", "k", "-c", script]);
    env.wait_for_line("ready");

    cli.signal("TERM");
    let output = cli.wait();
    assert_eq!((output.status, &*output.stdout), (7, "bye\n"));
}

#[test]
fn sigterm_cancels_the_wait_and_leaves_the_queue() {
    let env = TestEnv::new();
    let holder = env.spawn(&["run", "k", "-c", "echo > held; sleep 60"]);
    env.wait_for_line("held");
    let waiter = env.spawn(&["run", "k", "true"]);
    until("the waiter is queued", || env.holders_and_waiters("k") == (1, 1));

    let started = env.now();
    waiter.signal("TERM");
    assert_eq!(waiter.wait().signal, Some(15));
    let elapsed = env.now().since(started);
    assert!(elapsed < Duration::from_secs(1), "{elapsed:?}");
    assert_eq!(env.holders_and_waiters("k"), (1, 0));
    drop(holder);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's /proc")]
fn ignored_sighup_stays_ignored() {
    let env = TestEnv::new();
    let leasehold = env!("CARGO_BIN_EXE_leasehold");
    let outer = format!("trap '' HUP; exec {leasehold} run k -c 'echo > ready; sleep 1; exit 5'");
    // The outer run only provides a shell in its own session.
    let cli = env.spawn(&["run", "outer", "-c", &outer]);
    env.wait_for_line("ready");

    // The outer run forwards the signal to the shell, which has become the inner `leasehold`.
    cli.signal("HUP");
    assert_eq!(cli.wait().status, 5);
}

#[test]
fn exit_status_is_kept_if_sigchld_was_ignored() {
    let env = TestEnv::new();
    let leasehold = env!("CARGO_BIN_EXE_leasehold");
    // This needs bash, since not every shell can ignore SIGCHLD.
    let ignore = format!("trap '' CHLD; exec {leasehold} run k -c 'exit 5'");

    let output = env.run(&["run", "outer", "bash", "-c", &ignore]);
    assert_eq!((output.status, &*output.stderr), (5, ""));
}

#[test]
fn paused_command_keeps_its_lock() {
    let env = TestEnv::new();
    let script = "echo > ready; sleep 1; echo done";
    let cli = env.spawn(&["run", "--ttl", "2s", "k", "-c", script]);
    env.wait_for_line("ready");

    cli.signal("TSTP");
    env.sleep(Duration::from_secs(3));
    assert_eq!((env.holders_and_waiters("k"), &*cli.stdout()), ((1, 0), ""));

    cli.signal("CONT");
    let output = cli.wait();
    assert_eq!((output.status, &*output.stdout), (0, "done\n"), "{}", output.stderr);
}

#[test]
fn watchdog_kills_the_command_before_the_next_holder_starts() {
    let env = TestEnv::new();
    // The child ignores SIGTERM, so the watchdog must send SIGKILL.
    let script = "(trap '' TERM; while :; do sleep 0.1; done) & echo $$ $! > pids; wait; true";
    let cli = env.spawn(&["run", "--ttl", "3s", "k", "-c", script]);
    let pids = env.wait_for_line("pids");

    let started = env.now();
    cli.signal("KILL");
    let next = env.spawn(&["run", "k", "-c", "echo > next; sleep 60"]);
    env.wait_for_line("next");
    for pid in pids.split(' ') {
        assert!(!is_running(pid), "{pid} of {pids} still runs");
    }
    let elapsed = env.now().since(started);
    assert!(elapsed < Duration::from_secs(4), "{elapsed:?}");
    drop(next);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's /proc")]
fn watchdog_covers_the_command_from_its_start() {
    let env = TestEnv::new();
    // The command races with `leasehold`, so the test makes 20 attempts.
    let start = |round: usize| {
        let key = format!("k{round}");
        let signal = ["KILL", "STOP"][round % 2];
        let script = format!("trap '' TERM; kill -{signal} $PPID; echo $$ > {key}; exec sleep 60");
        let cli = env.spawn(&["run", "--ttl", "3s", "-k", "0.1", &key, "-c", &script]);
        (env.wait_for_line(&key), cli)
    };

    for (pid, _cli) in &(0..20).map(start).collect::<Vec<_>>() {
        until("the command has exited", || !is_running(pid));
    }
}

/// A main process that logs its signals and exits once `drained` exists, and a worker without
/// signal handlers.
const SERVICE: &str = "sleep 60 & echo $! >> workers
    for name in HUP USR1 WINCH TERM; do trap \"echo $name >> seen\" $name; done
    echo >> ready; until [ -e drained ]; do sleep 0.05; done; kill $!; wait";

#[test]
fn signal_first_spares_workers_unless_the_lease_is_lost() {
    let env = TestEnv::new();
    let elect = || env.spawn(&["elect", "--signal-first", "-k", "0.2", "k", "-c", SERVICE]);
    let leader = elect();
    env.wait_for_line("ready");
    let worker = env.wait_for_line("workers");
    let standby = elect();
    until("the standby is queued", || env.holders_and_waiters("k") == (1, 1));

    for name in ["HUP", "USR1", "WINCH"] {
        standby.signal(name);
        leader.signal(name);
        until(name, || env.read("seen").contains(name));
    }
    assert!(is_running(&worker));

    standby.signal("TERM");
    assert_eq!(standby.wait().signal, Some(15), "only SIGTERM may end a standby");

    assert_eq!(env.run(&["revoke", "k"]).status, 0);
    until("the leader is re-elected despite the SIGHUP", || env.read("ready").len() == 2);
    assert!(!is_running(&worker));

    std::fs::write(env.file("seen"), "").unwrap();
    leader.signal("TERM");
    assert_eq!(env.wait_for_line("seen"), "TERM");
    assert!(is_running(env.read("workers").lines().last().unwrap()));

    std::fs::write(env.file("drained"), "").unwrap();
    assert_eq!(leader.wait().status, 0);
}

#[test]
fn watchdog_kills_command_at_expiry_if_leasehold_is_frozen() {
    let env = TestEnv::new();
    let cli = env.spawn(&["run", "--ttl", "3s", "k", "-c", "echo $$ > pid; exec sleep 60"]);
    let pid = env.wait_for_line("pid");

    env.sleep(Duration::from_secs(4));
    assert!(is_running(&pid), "each renewal moves the deadline");

    cli.signal("STOP");
    until("the command has exited", || !is_running(&pid));

    cli.signal("CONT");
    let output = cli.wait();
    assert!(output.status == 79 && output.stderr.contains("was lost"), "{output:?}");
}
