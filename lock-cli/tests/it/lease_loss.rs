//! Tests lost leases and server outages.

use std::time::Duration;

use crate::support::{RedisServer, TestEnv, is_running, until};

#[test]
fn command_is_killed_before_the_next_holder_starts() {
    let env = TestEnv::new();
    let ignores_sigterm = "trap '' TERM; echo $$ > first; while :; do sleep 0.1; done";
    let first = env.spawn(&["run", "--ttl", "4s", "-k", "1s", "k", "-c", ignores_sigterm]);
    env.wait_for_line("first");

    let next = "kill -0 $(cat first) 2>/dev/null && echo both; echo second";
    let second = env.spawn(&["run", "k", "-c", next]);
    until("the second run is queued", || env.holders_and_waiters("k") == (1, 1));

    env.server.pause();
    env.sleep(Duration::from_secs(6));
    env.server.resume();

    let first = first.wait();
    assert_eq!(first.status, 79, "{}", first.stderr);
    assert!(first.stderr.starts_with("leasehold: the lock on `k` was lost"), "{}", first.stderr);

    let second = second.wait();
    assert_eq!((second.status, &*second.stdout), (0, "second\n"), "{}", second.stderr);
}

#[test]
fn short_server_pause_does_not_affect_the_command() {
    let env = TestEnv::new();
    let cli = env.spawn(&["run", "--ttl", "15s", "-k", "1s", "k", "-c", "echo > ready; sleep 9"]);
    env.wait_for_line("ready");

    // The pause covers the first renewal, which is due after 5 s.
    env.sleep(Duration::from_secs(4));
    env.server.pause();
    env.sleep(Duration::from_secs(3));
    env.server.resume();

    let output = cli.wait();
    assert_eq!((output.status, &*output.stderr), (0, ""));
}

#[test]
fn command_keeps_its_lock_across_a_restart_without_data() {
    let mut env = TestEnv::new();
    let start = |env: &TestEnv, script: &str| {
        env.spawn_with(&["run", "--ttl", "6s", "k", "-c", script], |command| {
            command.env_remove("LEASEHOLD_REDIS_QUARANTINE");
        })
    };

    let first = start(&env, "echo > ready; until [ -e go ]; do sleep 0.1; done; echo >> first");
    env.wait_for_line("ready");

    env.server.restart_empty();
    let second = start(&env, "cat first");
    until("the second run is queued", || env.holders_and_waiters("k") == (1, 1));

    std::fs::write(env.file("go"), "").unwrap();
    let first = first.wait();
    let second = second.wait();
    assert_eq!((first.status, &*first.stderr), (0, ""));
    assert_eq!((second.status, &*second.stdout), (0, "\n"), "{}", second.stderr);
}

#[test]
fn server_wait_outlasts_a_restart() {
    let mut env = TestEnv::new();
    env.server.kill();

    let waiter = env.spawn(&["run", "-n", "--server-wait", "20", "--verbose", "k", "true"]);
    until("the outage is reported", || waiter.stderr().contains("trying again"));

    env.server.start_again();
    assert_eq!(waiter.wait().status, 0);
}

#[test]
fn min_hold_job_is_not_skipped_during_a_restart() {
    let mut env = TestEnv::new();
    env.server.kill();

    let waiter = env.spawn(&["run", "--min-hold", "1m", "--verbose", "k", "true"]);
    until("the outage is reported", || waiter.stderr().contains("trying again"));

    env.server.start_again();
    assert_eq!(waiter.wait().status, 0);
}

#[test]
fn large_ttl_without_a_unit_causes_a_warning() {
    let env = TestEnv::new();

    let by_variable = env.spawn_with(&["run", "k", "true"], |command| {
        command.env("LEASEHOLD_TTL", "30000");
    });
    for output in [by_variable.wait(), env.run(&["run", "--ttl", "30000", "k", "true"])] {
        let warnings =
            output.stderr.matches("`30000` has no unit, and is read as seconds (8h 20m)");
        assert_eq!((output.status, warnings.count()), (0, 1), "{}", output.stderr);
    }

    assert_eq!(env.run(&["run", "-w", "86400", "k", "true"]).stderr, "");
}

#[test]
fn min_hold_above_a_day_without_a_unit_causes_a_warning() {
    let env = TestEnv::new();

    for (hold, expected) in [("600000", 1), ("86400", 0), ("600000s", 0)] {
        let output = env.run(&["run", "--min-hold", hold, hold, "true"]);
        let warnings = output.stderr.matches("has no unit").count();
        assert_eq!((output.status, warnings), (0, expected), "{output:?}");
    }
}

#[test]
fn server_wait_outlasts_the_startup_quarantine() {
    let env = TestEnv::new();

    let waiter = env.spawn_with(&["run", "-n", "--server-wait", "20", "k", "true"], |command| {
        command.env_remove("LEASEHOLD_REDIS_QUARANTINE").env("LEASEHOLD_REDIS_MAX_TTL", "2s");
    });
    let output = waiter.wait();
    assert_eq!(output.status, 0, "{}", output.stderr);
}

#[test]
fn queued_run_fails_if_outage_exceeds_server_wait() {
    let mut env = TestEnv::new();
    let holder = env.spawn(&["run", "k", "-c", "echo > held; sleep 60"]);
    env.wait_for_line("held");
    let waiter = env.spawn(&["run", "--server-wait", "1", "k", "true"]);
    until("the waiter is queued", || env.holders_and_waiters("k") == (1, 1));

    env.server.kill();
    let output = waiter.wait();
    assert_eq!(output.status, 69, "{}", output.stderr);
    assert!(output.stderr.starts_with("leasehold: "), "{}", output.stderr);
    drop(holder);
}

#[test]
fn release_timeout_does_not_change_the_exit_status() {
    let env = TestEnv::new();
    let cli = env.spawn(&[
        "run",
        "--server-wait=1",
        "k",
        "-c",
        "echo > ready; until [ -e go ]; do sleep 0.1; done; exit 4",
    ]);
    env.wait_for_line("ready");

    env.server.pause();
    std::fs::write(env.file("go"), "").unwrap();
    let output = cli.wait();
    env.server.resume();
    assert_eq!(output.status, 4);
    assert!(output.stderr.contains("may stay locked"), "{}", output.stderr);
}

#[test]
fn release_that_fails_until_expiry_is_reported_as_expired() {
    let env = TestEnv::new();
    let script = "echo > ready; until [ -e go ]; do sleep 0.1; done";
    let cli = env.spawn(&["run", "--ttl", "8s", "k", "-c", script]);
    env.wait_for_line("ready");

    env.server.pause();
    std::fs::write(env.file("go"), "").unwrap();
    let output = cli.wait();
    env.server.resume();
    assert_eq!(output.status, 0, "{}", output.stderr);
    assert!(output.stderr.contains("`k` was left to expire"), "{}", output.stderr);
}

#[test]
fn job_that_exits_during_a_restart_releases_and_deregisters() {
    let mut env = TestEnv::with_server(RedisServer::start_with(&[
        "--appendonly",
        "yes",
        "--appendfsync",
        "always",
    ]));
    let start = |env: &TestEnv, args: &[&str]| {
        env.spawn_with(&[&["run", "--ttl", "60"], args].concat(), |command| {
            command.env_remove("LEASEHOLD_REDIS_QUARANTINE");
        })
    };
    assert_eq!(start(&env, &["opens", "true"]).wait().status, 0);

    let script = "echo > ready; until [ -e go ]; do sleep 0.1; done";
    let job = start(&env, &["-n", "--verbose", "--min-hold", "1h", "k", "-c", script]);
    env.wait_for_line("ready");

    env.server.kill();
    std::fs::write(env.file("go"), "").unwrap();
    until("the release has failed", || job.stderr().contains("not released yet"));

    env.server.start_again();
    let job = job.wait();
    assert_eq!(job.status, 0);
    assert!(!job.stderr.contains("may stay locked"), "{}", job.stderr);

    // If the job were still registered, the quarantine would last for its TTL of 60 s.
    let other = start(&env, &["-w", "15", "other", "true"]).wait();
    assert_eq!(other.status, 0, "{}", other.stderr);
    let held = env.run(&["inspect", "--json", "k"]).stdout;
    assert!(held.contains(r#""released":true"#), "{held}");
}

#[test]
fn waiter_that_is_stopped_in_an_outage_signs_off_or_says_so() {
    for server_returns in [true, false] {
        let mut env = TestEnv::new();
        let start = |env: &TestEnv, args: &[&str]| {
            env.spawn_with(&[&["run"], args].concat(), |command| {
                command.env_remove("LEASEHOLD_REDIS_QUARANTINE");
            })
        };
        let hold = start(&env, &["--min-hold", "1h", "k", "true"]);
        assert_eq!(hold.wait().status, 0);
        let server_wait = if server_returns { "60" } else { "3" };
        let waiter = start(&env, &["--server-wait", server_wait, "k", "true"]);
        until("the waiter is registered", || env.server.command(&["ZCARD", "lh:here"]).int() == 1);

        env.server.command(&["SAVE"]);
        env.server.kill();
        waiter.signal("TERM");
        until("the wait is explained", || waiter.stderr().contains("to sign off from the server"));
        if server_returns {
            env.server.start_again();
        }

        let output = waiter.wait();
        assert_eq!(output.status, 143, "{output:?}");
        assert_eq!(output.stderr.contains("not signed off"), !server_returns, "{output:?}");
        if server_returns {
            assert_eq!(env.server.command(&["EXISTS", "lh:here", "lh:awaited"]).int(), 0);
        }
    }
}

#[test]
fn wait_limit_applies_while_server_is_paused_or_down() {
    let mut env = TestEnv::new();
    let assert_times_out = |env: &TestEnv| {
        let started = env.now();
        let output = env.run(&["run", "-w", "1", "k", "true"]);
        let elapsed = env.now().since(started);
        assert_eq!(output.status, 69, "{}", output.stderr);
        assert!(
            elapsed >= Duration::from_secs(1) && elapsed < Duration::from_secs(8),
            "{elapsed:?}"
        );
    };

    env.server.pause();
    assert_times_out(&env);

    env.server.kill();
    assert_times_out(&env);
}

#[test]
fn full_stderr_blocks_neither_renewal_nor_termination() {
    let mut env = TestEnv::new();
    let (_unread, stderr) = std::io::pipe().unwrap();
    let job = "trap '' TERM; yes >&2 & echo $$ > pid; while :; do sleep 0.1; done";
    let args = ["run", "--verbose", "--ttl", "6s", "-k", "0.5", "k", "-c", job];
    let _cli = env.spawn_with(&args, |command| {
        command.env_remove("LEASEHOLD_REDIS_QUARANTINE").stderr(stderr);
    });
    let pid = env.wait_for_line("pid");

    // This outage is long enough to log a warning.
    env.server.kill();
    env.sleep(Duration::from_millis(1_500));
    env.server.start_again();
    env.sleep(Duration::from_secs(7));
    assert!(is_running(&pid) && env.holders_and_waiters("k") == (1, 0));

    env.server.kill();
    until("the command has exited", || !is_running(&pid));
}
