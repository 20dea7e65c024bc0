//! Tests `run` with commands that exit on their own.

use std::time::Duration;

use leasehold_test_servers::until;

use crate::support::{TestEnv, is_running, signal};

#[test]
fn run_exits_with_the_commands_status() {
    let env = TestEnv::new();

    assert_eq!(env.run(&["run", "k", "--", "sh", "-c", "exit 3"]).status, 3);
    assert_eq!(env.run(&["run", "k", "-c", "kill -KILL $$"]).status, 137);
    assert_eq!(env.run(&["run", "k", "true"]).status, 0);
}

#[test]
fn missing_command_exits_with_127_and_non_executable_with_126() {
    let env = TestEnv::new();

    let output = env.run(&["run", "k", "no-such-command"]);
    assert_eq!(output.status, 127);
    assert!(
        output.stderr.starts_with("leasehold: can't run no-such-command: "),
        "{}",
        output.stderr
    );

    assert_eq!(env.run(&["run", "k", "/etc/passwd"]).status, 126);

    // Neither failure leaves the key locked.
    assert_eq!(env.run(&["run", "-n", "k", "true"]).status, 0);
}

#[test]
fn run_adds_nothing_to_the_commands_output() {
    let env = TestEnv::new();

    let output = env.run(&["run", "k", "--", "sh", "-c", "echo out; echo err >&2"]);
    assert_eq!((&*output.stdout, &*output.stderr), ("out\n", "err\n"));
}

#[test]
fn command_gets_key_and_token_but_id_only_with_pass_lease_id() {
    let env = TestEnv::new();
    let script = "echo $LEASEHOLD_KEY $LEASEHOLD_TOKEN ${LEASEHOLD_OWNER-none}";
    let token_and_id = |flags: &[&str]| {
        let output = env.run(&[&["run"], flags, &["a key", "-c", script]].concat());
        assert_eq!(output.status, 0, "{}", output.stderr);
        let words: Vec<_> = output.stdout.trim_end().rsplitn(3, ' ').map(str::to_owned).collect();
        assert_eq!(words[2], "a key");
        (words[1].parse::<u64>().unwrap(), words[0].clone())
    };

    let (first, none) = token_and_id(&[]);
    assert_eq!(none, "none");

    let (second, id) = token_and_id(&["--pass-lease-id"]);
    assert!(second > first, "{second} after {first}");
    assert!(id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()), "{id}");
}

#[test]
fn nonblock_has_every_spelling_of_flock() {
    let env = TestEnv::new();
    assert_eq!(env.run(&["run", "--min-hold", "5m", "k", "true"]).status, 0);

    for flag in ["-n", "--nb", "--nonblock", "--nonblocking"] {
        assert_eq!(env.run(&["run", flag, "k", "true"]).status, 75, "{flag}");
    }
}

#[test]
fn min_hold_makes_a_late_host_skip_the_job() {
    let env = TestEnv::new();
    let job = ["run", "--min-hold", "5s", "k", "--", "sh", "-c", "echo ran >> runs"];

    assert_eq!(env.run(&job).status, 0);

    env.sleep(Duration::from_secs(1));
    assert_eq!(env.run(&job).status, 75);
    assert_eq!(env.read("runs"), "ran\n");
}

/// The manual's cron line for two jobs that must not overlap.
#[test]
fn nested_run_on_a_third_key_delays_a_job_without_skipping_it() {
    let env = TestEnv::new();
    let start = |name, script| {
        let outer = ["run", "-n", "--min-hold", "50s", name];
        let inner = [env!("CARGO_BIN_EXE_leasehold"), "run", "orders", "-c", script];
        env.spawn(&[&outer[..], &inner].concat())
    };

    let sync = start("sync", "echo sync >> runs; until [ -e go ]; do sleep 0.05; done");
    env.wait_for_line("runs");
    let report = start("report", "echo report >> runs");
    until("the report waits", || env.holders_and_waiters("orders") == (1, 1));
    assert_eq!(env.read("runs"), "sync\n");

    std::fs::write(env.file("go"), "").unwrap();
    assert_eq!([sync.wait().status, report.wait().status], [0, 0]);
    assert_eq!(start("report", "echo again >> runs").wait().status, 75);
    assert_eq!(env.read("runs"), "sync\nreport\n");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's /proc")]
fn daemon_is_reported_and_does_not_keep_the_lock() {
    let env = TestEnv::new();
    // Until its `exec`, the child has the name of the shell.
    let script = "setsid sleep 60 & echo $! > pid; until grep -q sleep /proc/$!/comm; do :; done";

    let output = env.run(&["run", "k", "-c", script]);
    let pid = env.wait_for_line("pid");
    assert!(is_running(&pid));
    assert_eq!(output.status, 0);
    assert!(output.stderr.contains(&format!("on `k`: sleep ({pid})")), "{}", output.stderr);

    assert_eq!(env.run(&["run", "-n", "k", "true"]).status, 0);
    signal(&pid, "KILL");
}

#[test]
fn shared_admits_readers_and_limit_caps_holders() {
    let env = TestEnv::new();

    let reader = env.spawn(&["run", "-s", "readers", "-c", "echo > reads; sleep 60"]);
    env.wait_for_line("reads");
    assert_eq!(env.run(&["run", "-n", "-s", "readers", "true"]).status, 0);
    assert_eq!(env.run(&["run", "-n", "readers", "true"]).status, 75);

    let one = env.spawn(&["run", "--limit", "2", "places", "-c", "echo > one; sleep 60"]);
    env.wait_for_line("one");
    let two = env.spawn(&["run", "--limit", "2", "places", "-c", "echo > two; sleep 60"]);
    env.wait_for_line("two");
    assert_eq!(env.run(&["run", "-n", "--limit", "2", "places", "true"]).status, 75);
    drop((reader, one, two));
}

#[test]
fn url_flag_can_precede_the_subcommand() {
    let env = TestEnv::new();
    let url = env.server.url();
    let run = |args: &[&str]| {
        let cli = env.spawn_with(&[&["--url", &url], args].concat(), |command| {
            command.env_remove("LEASEHOLD_REDIS_URL");
        });
        cli.wait()
    };

    assert_eq!(run(&["run", "k", "echo", "--url", "x"]).stdout, "--url x\n");
    assert_eq!(run(&["list"]).status, 0);
    assert_eq!(run(&["list", "--url-file", "url"]).status, 64);
}
