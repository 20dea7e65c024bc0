//! What operators see and do.

use std::process::Stdio;

use serde_json::Value;

use crate::support::{Place, RedisServer, until};

#[test]
fn a_held_key_shows_its_holder_and_those_who_wait() {
    let place = Place::new();
    let free = place.run(&["inspect", "k"]);
    assert_eq!((free.status, &*free.out, &*free.err), (0, "", ""));
    assert_eq!(place.run(&["inspect", "-q", "k"]).status, 1);

    let holder = place.start(&["run", "--label", "reporter", "k", "-c", "echo > held; sleep 60"]);
    place.line("held");
    let waiter = place.start(&["run", "k", "--", "/bin/echo", "--password", "secret"]);
    until("one waits", || place.in_use("k") == (1, 1));

    let quiet = place.run(&["inspect", "-q", "k"]);
    assert_eq!((quiet.status, &*quiet.out), (0, ""));
    let shown = place.run(&["inspect", "k"]).out;
    let words: Vec<Vec<_>> = shown.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!((words.len(), words[1][0], words[2][0]), (3, "held", "waits"), "{shown}");
    assert!(words[1][5].starts_with("reporter@") && words[2][5].starts_with("echo@"), "{shown}");
    assert!(!shown.contains("secret"), "{shown}");

    let state: Value = serde_json::from_str(&place.run(&["inspect", "--json", "k"]).out).unwrap();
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
fn a_list_has_every_key_with_the_prefix_and_no_other() {
    let place = Place::new();
    assert_eq!(place.run(&["list"]).out, "");
    let keys = ["job:1", "job:2", "other"];
    for key in keys {
        assert_eq!(place.run(&["run", "--min-hold", "20", key, "true"]).status, 0);
    }
    let listed = |args: &[&str]| {
        let listed = place.run(&[&["list"], args].concat());
        assert_eq!(listed.status, 0, "{}", listed.err);
        listed.out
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
fn nobody_who_reads_is_no_error() {
    let place = Place::new();
    assert_eq!(place.run(&["run", "--min-hold", "20", "k", "true"]).status, 0);
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let ended = place.start_with(&["list"], |command| {
        command.stdout(Stdio::from(writer));
    });
    let ended = ended.ended();
    assert_eq!((ended.status, &*ended.err), (0, ""));
}

#[test]
fn a_revoked_command_is_stopped() {
    let place = Place::new();
    let none = place.run(&["revoke", "k"]);
    assert_eq!((none.status, &*none.out), (1, "0\n"));

    let script = "trap 'echo told; exit' TERM; echo > held; while :; do sleep 0.1; done";
    let holder = place.start(&["run", "k", "-c", script]);
    place.line("held");
    let revoked = place.run(&["revoke", "k"]);
    assert_eq!((revoked.status, &*revoked.out), (0, "1\n"));
    let ended = holder.ended();
    assert_eq!((ended.status, &*ended.out), (79, "told\n"), "{}", ended.err);
    assert!(ended.err.contains("revoked"), "{}", ended.err);
}

#[test]
fn a_check_says_what_is_wrong_with_a_server() {
    let place = Place::new();
    let fit = place.run(&["check"]);
    assert_eq!(fit.status, 0, "{}{}", fit.out, fit.err);
    // It saves nothing.
    assert_eq!(place.run(&["check", "--strict"]).status, 1);

    let evicts = ["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"];
    let server = RedisServer::start_with(&evicts);
    let unfit = place.run(&["check", "--json", "--url", &server.url()]);
    assert_eq!(unfit.status, 1, "{}", unfit.err);
    let worst: Value = serde_json::from_str(unfit.out.lines().next().unwrap()).unwrap();
    assert_eq!((&worst["check"], &worst["severity"]), (&"eviction".into(), &"refuse".into()));
    // `run` refuses it too.
    assert_eq!(place.run(&["run", "--url", &server.url(), "k", "true"]).status, 78);
}

#[test]
fn a_check_warns_of_a_server_that_rejects_writes() {
    let durable = ["--appendonly", "yes", "--appendfsync", "always"];
    let place = Place::on(RedisServer::start_with(&durable));

    for (setting, code) in [("maxmemory", "OOM"), ("min-replicas-to-write", "NOREPLICAS")] {
        place.server.command(&["CONFIG", "SET", setting, "1"]);
        let strict = place.run(&["check", "--strict", "--json"]);
        assert_eq!(strict.status, 1, "{strict:?}");

        let worst: Value = serde_json::from_str(strict.out.lines().next().unwrap()).unwrap();
        assert_eq!((&worst["check"], &worst["severity"]), (&"health".into(), &"warn".into()));
        assert!(worst["reason"].as_str().unwrap().contains(code), "{worst}");

        let lenient = place.run(&["check"]);
        assert!(lenient.status == 0 && lenient.out.contains(code), "{lenient:?}");
        place.server.command(&["CONFIG", "SET", setting, "0"]);
    }

    let in_quarantine = place.start_with(&["check", "--strict"], |command| {
        command.env_remove("LEASEHOLD_REDIS_QUARANTINE");
        command.env("LEASEHOLD_REDIS_FULL_QUARANTINE", "on");
    });
    let healthy = in_quarantine.ended();
    assert!(healthy.status == 0 && healthy.err.contains("quarantine"), "{healthy:?}");
}

#[test]
fn completions_and_man_pages_name_the_commands() {
    let place = Place::new();
    for args in [&["completions", "bash"][..], &["completions", "zsh"], &["man"]] {
        let made = place.run(args);
        assert_eq!(made.status, 0, "{}", made.err);
        assert!(made.out.contains("inspect"), "{args:?}");
    }
    assert!(place.run(&["man", "run"]).out.contains("leasehold\\-run"));
    assert_eq!(place.run(&["man", "nothing"]).status, 64);
}

/// No process lives until its first heartbeat.
#[test]
fn short_jobs_end_the_quarantine_for_a_dead_holder_and_operators_see_it() {
    let mut place = Place::new();
    let start = |place: &Place, args: &[&str]| {
        place.start_with(args, |command| {
            command.env_remove("LEASEHOLD_REDIS_QUARANTINE");
        })
    };
    let holder = start(&place, &["run", "--ttl", "1h", "dead", "-c", "echo > held; sleep 60"]);
    place.line("held");
    place.server.command(&["SAVE"]);
    place.server.kill();
    drop(holder);
    place.server.start_again();

    let run = |args: &[&str]| start(&place, args).ended();
    for (args, status) in
        [(&["revoke", "free"][..], 69), (&["inspect", "-q", "free"], 69), (&["check"], 0)]
    {
        let ended = run(args);
        assert_eq!(ended.status, status, "{args:?}: {}", ended.err);
        assert!(ended.err.contains("quarantine"), "{args:?}: {}", ended.err);
    }
    until("other keys are granted", || run(&["run", "-n", "free", "true"]).status == 0);
    assert_eq!(run(&["run", "-n", "dead", "true"]).status, 75);
    let revoked = run(&["revoke", "free"]);
    assert_eq!((revoked.status, &*revoked.err), (1, ""));
}
