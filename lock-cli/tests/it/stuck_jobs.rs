//! Tests that a job which no host runs is reported on stderr, and that a healthy one is not.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use leasehold_test_servers::{PostgresServer, Relay};

use crate::{
    postgres::use_postgres,
    slow_responses::proxy,
    support::{TestEnv, free_port, signal, until},
};

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's /proc and tools")]
fn remaining_process_is_reported_once_after_a_minute() {
    let env = TestEnv::new();
    let cases = [
        ("run", "", "pass -o"),
        ("run --wait-for-all", "setsid", "omit --wait-for-all"),
        ("elect", "setsid", "pass --kill-remaining"),
    ];

    let started = env.now();
    let hosts = [0, 1, 2].map(|key| {
        let (flags, prefix, _) = cases[key];
        let job = format!("{prefix} sleep 100 & echo $! > {key}");
        env.spawn_script(false, &format!("exec $L {flags} {key} -c '{job}'"))
    });

    for _ in 0..5 {
        env.sleep(Duration::from_secs(11));
        let is_silent = hosts.iter().all(|host| host.stderr().is_empty());
        assert!(is_silent || env.now().since(started) >= Duration::from_mins(1));
    }
    until("all are reported", || hosts.iter().all(|host| !host.stderr().is_empty()));

    for (key, host) in hosts.into_iter().enumerate() {
        let pid = env.wait_for_line(&key.to_string());
        signal(&pid, "TERM");

        let output = host.wait();
        assert_eq!((output.status, output.stderr.lines().count()), (0, 1), "{output:?}");
        assert!(output.stderr.contains(&format!("sleep ({pid}); stop it")), "{output:?}");
        assert!(output.stderr.contains(cases[key].2), "{output:?}");
    }
}

#[test]
fn min_hold_run_names_only_a_holder_that_is_older_than_the_hold() {
    let postgres = PostgresServer::start();
    let url = postgres.url();

    for url in [None, Some(&url)] {
        let env = TestEnv::new();
        let start = |flags: &str, job: &str| {
            let args: Vec<_> = ["run"].into_iter().chain(flags.split(' ')).collect();
            env.spawn_with(&[&args[..], &["k", "-c", job]].concat(), |command: &mut Command| {
                url.into_iter().for_each(|url| use_postgres(url)(command));
            })
        };
        let _hung = start("--min-hold 1 --label hung", "echo > held; exec sleep 60");
        env.wait_for_line("held");
        env.sleep(Duration::from_millis(1_100));

        for flags in ["-n", "-w 0.1", "-n --min-hold 1h", "-w 0.1 --min-hold 1h"] {
            let output = start(flags, "true").wait();
            assert_eq!((output.status, &*output.stderr), (75, ""), "{flags}");
        }

        for (flags, status) in [
            ("--min-hold 1", 75),
            ("--min-hold 1 -n -E 0", 0),
            ("--min-hold 1 -w 0.1", 75),
            ("--min-hold 1 -s", 75),
        ] {
            let output = start(flags, "echo ran").wait();
            assert_eq!((output.status, &*output.stdout), (status, ""), "{flags}: {output:?}");
            assert!(output.stderr.starts_with("leasehold: hung@"), "{flags}: {output:?}");
            assert!(output.stderr.ends_with("hangs, stop it\n"), "{flags}: {output:?}");
        }
    }
}

#[test]
fn slow_host_of_the_same_period_does_not_name_the_holder() {
    let env = TestEnv::new();
    let relay = Relay::to(&env.server);
    relay.partition();
    let flags = ["--url", &relay.url(), "run", "--server-wait", "40", "--min-hold", "0.5", "k"];
    let slow = env.spawn(&[&flags[..], &["true"]].concat());
    until("the host is connecting", || relay.connections() > 0);

    let _busy = env.spawn(&["run", "--min-hold", "0.5", "k", "-c", "echo > held; exec sleep 60"]);
    env.wait_for_line("held");
    env.sleep(Duration::from_secs(1));

    relay.heal();
    let output = slow.wait();
    assert_eq!((output.status, &*output.stderr), (75, ""));
}

/// The server grants the key. The connection then fails before the response, or before the mark.
#[test]
fn error_after_a_lost_grant_says_how_to_let_the_job_run() {
    for (flags, last_request) in [
        (["--server-wait", "1"], "{report}"),
        (["-w", "1"], "{report}"),
        (["--ttl", "3"], "job-hold"),
    ] {
        let env = TestEnv::new();
        let job = |key| ["run", "--min-hold", "2h", flags[0], flags[1], key, "echo", "ran"];
        // This loads the scripts, without which the server would reject the request.
        assert_eq!(env.run(&job("first")).status, 0);

        let job = job("report");
        let url = proxy_failing_after(&env, last_request);
        let output = env.run(&[&["--url", &url][..], &job].concat());
        assert_eq!((output.status, &*output.stdout), (69, ""), "{output:?}");
        assert_eq!(env.run(&job).status, 75);

        let table = env.run(&["inspect", "report"]).stdout;
        let holder = table.split_whitespace().last().unwrap();
        assert!(output.stderr.contains(&format!("shows that {holder} holds")), "{output:?}");
        assert!(output.stderr.contains("`leasehold revoke`"), "{output:?}");

        assert_eq!(env.run(&["revoke", "report"]).status, 0);
        assert_eq!(env.run(&job).stdout, "ran\n");
    }
}

#[test]
fn error_advises_no_revoke_if_no_hold_can_remain() {
    let env = TestEnv::new();

    for flags in [&["-n"][..], &["--min-hold", "2h", "-s"]] {
        let url = proxy_failing_after(&env, "{report}");
        let output = env.run(&[&["--url", &url, "run"], flags, &["report", "true"]].concat());
        assert!(output.status == 69 && !output.stderr.contains("revoke"), "{output:?}");
    }

    let url = format!("redis://127.0.0.1:{}", free_port());
    let output = env.run(&["--url", &url, "run", "--min-hold", "1", "report", "true"]);
    assert!(output.status == 69 && !output.stderr.contains("revoke"), "{output:?}");
}

/// Returns the URL of a proxy that forwards nothing after the first request that contains `text`,
/// not even the response to it.
fn proxy_failing_after(env: &TestEnv, text: &'static str) -> String {
    let is_cut = AtomicBool::new(false);
    let passes = move |bytes: &str| !is_cut.fetch_or(bytes.contains(text), SeqCst);
    proxy(env.server.listen(), passes).unwrap()
}
