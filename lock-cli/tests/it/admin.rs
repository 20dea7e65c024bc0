//! Tests `inspect`, `list`, `revoke`, `check`, `completions` and `man`.

use std::{process::Stdio, time::Duration};

use serde_json::Value;

use crate::support::{RedisServer, TestEnv, until};

/// An environment whose server persists every write, so that `check` has no findings.
fn env_with_durable_server() -> TestEnv {
    let durable = ["--appendonly", "yes", "--appendfsync", "always"];
    TestEnv::with_server(RedisServer::start_with(&durable))
}

#[test]
fn inspect_shows_holder_and_waiters() {
    let env = TestEnv::new();

    let free = env.run(&["inspect", "k"]);
    assert_eq!((free.status, &*free.stdout, &*free.stderr), (0, "", ""));
    assert_eq!(env.run(&["inspect", "-q", "k"]).status, 1);

    let holder = env.spawn(&["run", "--label", "reporter", "k", "-c", "echo > held; sleep 60"]);
    env.wait_for_line("held");
    let waiter = env.spawn(&["run", "k", "--", "/bin/echo", "--password", "secret"]);
    until("the waiter is queued", || env.holders_and_waiters("k") == (1, 1));

    let quiet = env.run(&["inspect", "-q", "k"]);
    assert_eq!((quiet.status, &*quiet.stdout), (0, ""));
    let table = env.run(&["inspect", "k"]).stdout;
    let cells: Vec<Vec<_>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!((cells.len(), cells[1][0], cells[2][0]), (3, "held", "waits"), "{table}");
    assert!(cells[1][5].starts_with("reporter@") && cells[2][5].starts_with("echo@"), "{table}");
    assert!(!table.contains("secret"), "{table}");

    let state: Value = serde_json::from_str(&env.run(&["inspect", "--json", "k"]).stdout).unwrap();
    let lease = &state["leases"][0];
    assert_eq!(
        (&state["key"], &lease["mode"], &lease["permits"]),
        (&"k".into(), &"exclusive".into(), &1.into())
    );
    assert_eq!(lease["holder"]["label"], "reporter");
    assert!(lease["remaining_ms"].as_u64() > Some(20_000), "{state}");
    drop((holder, waiter));
}

#[test]
fn list_shows_exactly_the_keys_with_the_prefix() {
    let env = TestEnv::new();
    assert_eq!(env.run(&["list"]).stdout, "");

    let keys = ["job:1", "job:2", "other"];
    for key in keys {
        // With `-w`, the run leaves no mark, which would be listed too.
        assert_eq!(env.run(&["run", "-w", "5", "--min-hold", "20", key, "true"]).status, 0);
    }
    let listed = |args: &[&str]| {
        let listed = env.run(&[&["list"], args].concat());
        assert_eq!(listed.status, 0, "{}", listed.stderr);
        listed.stdout
    };

    let mut found: Vec<String> = listed(&["--json", "job:"])
        .lines()
        .map(|line| {
            serde_json::from_str::<Value>(line).unwrap()["key"].as_str().unwrap().to_owned()
        })
        .collect();
    found.sort();
    assert_eq!(found, keys[..2]);

    let lines = listed(&[]);
    assert_eq!(lines.lines().count(), 4, "{lines}");
    for key in keys {
        assert_eq!(lines.lines().filter(|line| line.ends_with(&format!("  {key}"))).count(), 1);
    }
}

#[test]
fn list_aligns_its_columns() {
    let env = TestEnv::new();
    for (key, label, hold) in
        [("c", "a long label, née x", "29d"), ("a", "x", "5m"), ("b", "y", "2h")]
    {
        let output =
            env.run(&["run", "-w", "5", "--min-hold", hold, "--label", label, key, "true"]);
        assert_eq!(output.status, 0, "{output:?}");
    }

    let table = env.run(&["list"]).stdout;
    let (header, rows) = table.split_once('\n').unwrap();
    let from = |heading: &str| -> Vec<String> {
        let column = header.find(heading).unwrap();
        rows.lines().map(|row| row.chars().skip(column).collect()).collect()
    };
    assert_eq!(from("KEY"), ["a", "b", "c"], "{table}");
    for (row, label) in from("WAITING").iter().zip(["x@", "y@", "a long label"]) {
        assert!(row.starts_with(&format!("      0  {label}")), "{table}");
    }
}

#[test]
fn list_shows_a_mark_in_words_but_keeps_a_users_label() {
    let env = TestEnv::new();
    assert_eq!(
        env.run(&["run", "--min-hold", "2h", "--label", "job-mark 1", "k", "true"]).status,
        0
    );

    let table = env.run(&["list"]).stdout;
    let rows: Vec<_> = table.lines().skip(1).collect();
    assert!(rows[0].contains("  job-mark 1@") && rows[0].ends_with("  k"), "{table}");
    assert!(rows[1].contains("  job mark  ") && rows[1].ends_with("  k:job-hold"), "{table}");

    let json: Value = serde_json::from_str(&env.run(&["list", "--json", "k:"]).stdout).unwrap();
    let label = json["leases"][0]["holder"]["label"].as_str().unwrap();
    assert!(label.starts_with("job-mark "), "{json}");
}

#[test]
fn list_succeeds_if_stdout_is_a_closed_pipe() {
    let env = TestEnv::new();
    assert_eq!(env.run(&["run", "--min-hold", "20", "k", "true"]).status, 0);
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);

    let cli = env.spawn_with(&["list"], |command| {
        command.stdout(Stdio::from(writer));
    });
    let output = cli.wait();
    assert_eq!((output.status, &*output.stderr), (0, ""));
}

#[test]
fn revoke_terminates_the_holders_command() {
    let env = TestEnv::new();

    let none = env.run(&["revoke", "k"]);
    assert_eq!((none.status, &*none.stdout), (1, "0\n"));

    let script = "trap 'echo told; exit' TERM; echo > held; while :; do sleep 0.1; done";
    let holder = env.spawn(&["run", "k", "-c", script]);
    env.wait_for_line("held");

    let revoked = env.run(&["revoke", "k"]);
    assert_eq!((revoked.status, &*revoked.stdout), (0, "1\n"));
    let output = holder.wait();
    assert_eq!((output.status, &*output.stdout), (79, "told\n"), "{}", output.stderr);
    assert!(output.stderr.contains("revoked"), "{}", output.stderr);
}

#[test]
fn revoke_rejects_a_token_that_is_empty_or_no_number() {
    let env = TestEnv::new();
    assert_eq!(env.run(&["run", "--min-hold", "1m", "k", "true"]).status, 0);

    for token in ["", "0", "x"] {
        let output = env.run(&["revoke", "k", "--token", token]);
        assert!(output.status == 64 && output.stderr.contains("token"), "{output:?}");
    }
    assert_eq!(env.run(&["inspect", "-q", "k"]).status, 0);
}

#[test]
fn only_run_accepts_a_label_of_several_lines() {
    let env = TestEnv::new();

    assert_eq!(env.run(&["run", "--min-hold", "1m", "--label", "a\nb", "k", "true"]).status, 0);
    assert!(env.run(&["inspect", "k"]).stdout.contains("a b@"));
    assert_eq!(env.run(&["elect", "--label", "a\nb", "e", "true"]).status, 64);
}

#[test]
fn check_reports_an_unsuitable_server() {
    let env = TestEnv::new();

    let suitable = env.run(&["check"]);
    assert_eq!(suitable.status, 0, "{}{}", suitable.stdout, suitable.stderr);

    // The server has no persistence, which is a warning.
    assert_eq!(env.run(&["check", "--strict"]).status, 1);

    let evicts = ["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"];
    let server = RedisServer::start_with(&evicts);
    let unsuitable = env.run(&["check", "--json", "--url", &server.url()]);
    assert_eq!(unsuitable.status, 1, "{}", unsuitable.stderr);
    let worst: Value = serde_json::from_str(unsuitable.stdout.lines().next().unwrap()).unwrap();
    assert_eq!((&worst["check"], &worst["severity"]), (&"eviction".into(), &"refuse".into()));

    // `run` rejects the server too.
    assert_eq!(env.run(&["run", "--url", &server.url(), "k", "true"]).status, 78);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's `script`")]
fn passing_check_says_so_only_on_a_terminal() {
    let env = env_with_durable_server();
    let on_terminal = |line| {
        let output = env.spawn_script(true, line).wait();
        (output.status, output.stdout.lines().last().unwrap_or_default().to_owned())
    };

    assert_eq!(on_terminal("$L check --strict"), (0, "no problems found".to_owned()));
    for line in ["$L check --json", "$L check | cat"] {
        assert_eq!(on_terminal(line), (0, String::new()), "{line}");
    }

    env.server.command(&["CONFIG", "SET", "appendonly", "no"]);
    assert_eq!(on_terminal("$L check"), (0, "passed with warnings".to_owned()));

    for (line, expected) in [("$L check | cat", 0), ("$L check --strict", 1)] {
        let (status, last) = on_terminal(line);
        assert!(status == expected && last.starts_with("warn "), "{line}: {status}, {last}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs Linux's `script`")]
fn check_passes_with_warnings_during_a_quarantine() {
    let env = env_with_durable_server();

    let line =
        "unset LEASEHOLD_REDIS_QUARANTINE; LEASEHOLD_REDIS_FULL_QUARANTINE=on $L check --strict";
    let output = env.spawn_script(true, line).wait();
    assert!(output.status == 0 && output.stdout.contains("in quarantine"), "{output:?}");
    assert_eq!(output.stdout.lines().last(), Some("passed with warnings"));
}

#[test]
fn check_warns_of_a_server_that_rejects_writes() {
    let env = env_with_durable_server();

    for (setting, code) in [("maxmemory", "OOM"), ("min-replicas-to-write", "NOREPLICAS")] {
        env.server.command(&["CONFIG", "SET", setting, "1"]);
        let strict = env.run(&["check", "--strict", "--json"]);
        assert_eq!(strict.status, 1, "{strict:?}");

        let worst: Value = serde_json::from_str(strict.stdout.lines().next().unwrap()).unwrap();
        assert_eq!((&worst["check"], &worst["severity"]), (&"health".into(), &"warn".into()));
        assert!(worst["reason"].as_str().unwrap().contains(code), "{worst}");

        let lenient = env.run(&["check"]);
        assert!(lenient.status == 0 && lenient.stdout.contains(code), "{lenient:?}");
        env.server.command(&["CONFIG", "SET", setting, "0"]);
    }

    let in_quarantine = env.spawn_with(&["check", "--strict"], |command| {
        command.env_remove("LEASEHOLD_REDIS_QUARANTINE");
        command.env("LEASEHOLD_REDIS_FULL_QUARANTINE", "on");
    });
    let healthy = in_quarantine.wait();
    assert!(healthy.status == 0 && healthy.stderr.contains("quarantine"), "{healthy:?}");
}

#[test]
fn completions_and_man_pages_name_the_commands() {
    let env = TestEnv::new();

    for args in [&["completions", "bash"][..], &["completions", "zsh"], &["man"]] {
        let output = env.run(args);
        assert_eq!(output.status, 0, "{}", output.stderr);
        assert!(output.stdout.contains("inspect"), "{args:?}");
    }

    assert!(env.run(&["man", "run"]).stdout.contains("leasehold\\-run"));
    assert_eq!(env.run(&["man", "nothing"]).status, 64);
}

/// Fish also lists hidden flags, with their doc comments.
#[test]
fn completions_contain_no_rustdoc_links() {
    let completions = TestEnv::new().run(&["completions", "fish"]).stdout;

    assert!(completions.contains("no-fork"));
    assert_eq!(completions.lines().find(|line| line.contains("[`")), None);
}

/// Each job exits before its first heartbeat.
#[test]
fn quarantine_for_dead_holder_is_reported_and_ended_by_short_jobs() {
    let mut env = TestEnv::new();
    let start = |env: &TestEnv, args: &[&str]| {
        env.spawn_with(args, |command| {
            command.env_remove("LEASEHOLD_REDIS_QUARANTINE");
        })
    };

    let holder = start(&env, &["run", "--ttl", "1h", "dead", "-c", "echo > held; sleep 60"]);
    env.wait_for_line("held");

    env.server.command(&["SAVE"]);
    env.server.kill();
    drop(holder);
    env.server.start_again();

    let run = |args: &[&str]| start(&env, args).wait();
    for (args, status) in
        [(&["revoke", "free"][..], 69), (&["inspect", "-q", "free"], 69), (&["check"], 0)]
    {
        let output = run(args);
        assert_eq!(output.status, status, "{args:?}: {}", output.stderr);
        assert!(output.stderr.contains("quarantine"), "{args:?}: {}", output.stderr);
    }

    let entry = env.server.command(&["ZRANGE", "lh:awaited", "0", "0"]).list().remove(0).text();
    let pid = entry.rsplit('\t').next().unwrap();
    for args in [&["check"][..], &["run", "-n", "free", "true"]] {
        let stderr = run(args).stderr;
        for part in ["it waits for up to ", pid, "exits normally"] {
            assert!(stderr.contains(part), "{args:?}: {stderr}");
        }
    }

    // The server waits for 72 s, and then blocks only the key of the dead holder.
    let deadline = env.now() + Duration::from_secs(75);
    while run(&["run", "-n", "free", "true"]).status != 0 {
        assert!(env.now() < deadline, "other keys are not granted");
        env.sleep(Duration::from_secs(1));
    }
    assert_eq!(run(&["run", "-n", "dead", "true"]).status, 75);
    let revoked = run(&["revoke", "free"]);
    assert_eq!((revoked.status, &*revoked.stderr), (1, ""));
}
