//! A command that ends by itself.

use std::time::Duration;

use crate::support::{Place, runs, signal};

#[test]
fn the_status_is_that_of_the_command() {
    let place = Place::new();
    assert_eq!(place.run(&["run", "k", "--", "sh", "-c", "exit 3"]).status, 3);
    assert_eq!(place.run(&["run", "k", "-c", "kill -KILL $$"]).status, 137);
    assert_eq!(place.run(&["run", "k", "true"]).status, 0);
}

#[test]
fn a_command_that_does_not_exist_is_told_from_one_that_cannot_be_run() {
    let place = Place::new();
    let ended = place.run(&["run", "k", "no-such-command"]);
    assert_eq!(ended.status, 127);
    assert!(ended.err.starts_with("leasehold: can't run no-such-command: "), "{}", ended.err);
    assert_eq!(place.run(&["run", "k", "/etc/passwd"]).status, 126);
    // Neither keeps the key.
    assert_eq!(place.run(&["run", "-n", "k", "true"]).status, 0);
}

#[test]
fn output_is_that_of_the_command_alone() {
    let place = Place::new();
    let ended = place.run(&["run", "k", "--", "sh", "-c", "echo out; echo err >&2"]);
    assert_eq!((&*ended.out, &*ended.err), ("out\n", "err\n"));
}

#[test]
fn the_command_learns_key_and_token_and_the_id_only_if_asked_for() {
    let place = Place::new();
    let script = "echo $LEASEHOLD_KEY $LEASEHOLD_TOKEN ${LEASEHOLD_OWNER-none}";
    let tell = |flags: &[&str]| {
        let ended = place.run(&[&["run"], flags, &["a key", "-c", script]].concat());
        assert_eq!(ended.status, 0, "{}", ended.err);
        let words: Vec<_> = ended.out.trim_end().rsplitn(3, ' ').map(str::to_owned).collect();
        assert_eq!(words[2], "a key");
        (words[1].parse::<u64>().unwrap(), words[0].clone())
    };
    let (first, none) = tell(&[]);
    assert_eq!(none, "none");
    let (second, id) = tell(&["--pass-lease-id"]);
    assert!(second > first, "{second} after {first}");
    assert!(id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()), "{id}");
}

#[test]
fn a_minimum_hold_makes_two_late_hosts_run_it_once() {
    let place = Place::new();
    let job = ["run", "--min-hold", "5s", "k", "--", "sh", "-c", "echo ran >> runs"];
    assert_eq!(place.run(&job).status, 0);
    place.pass(Duration::from_secs(1));
    assert_eq!(place.run(&job).status, 75);
    assert_eq!(place.read("runs"), "ran\n");
}

#[test]
fn what_runs_on_in_the_background_does_not_keep_the_key() {
    let place = Place::new();
    // Until its `exec`, the child has the name of the shell.
    let script = "sleep 60 & echo $! > pid; until grep -q sleep /proc/$!/comm; do :; done";
    let ended = place.run(&["run", "k", "-c", script]);
    let pid = place.line("pid");
    assert!(runs(&pid));
    assert_eq!(ended.status, 0);
    assert!(ended.err.contains(&format!("on `k`: sleep ({pid})")), "{}", ended.err);
    assert_eq!(place.run(&["run", "-n", "k", "true"]).status, 0);
    signal(&pid, "KILL");
}

#[test]
fn readers_share_a_key_and_a_limit_counts() {
    let place = Place::new();
    let reader = place.start(&["run", "-s", "readers", "-c", "echo > reads; sleep 60"]);
    place.line("reads");
    assert_eq!(place.run(&["run", "-n", "-s", "readers", "true"]).status, 0);
    assert_eq!(place.run(&["run", "-n", "readers", "true"]).status, 75);

    let one = place.start(&["run", "--limit", "2", "places", "-c", "echo > one; sleep 60"]);
    place.line("one");
    let two = place.start(&["run", "--limit", "2", "places", "-c", "echo > two; sleep 60"]);
    place.line("two");
    assert_eq!(place.run(&["run", "-n", "--limit", "2", "places", "true"]).status, 75);
    drop((reader, one, two));
}

#[test]
fn the_server_can_be_named_before_the_command_too() {
    let place = Place::new();
    let url = place.server.url();
    let run = |args: &[&str]| {
        let running = place.start_with(&[&["--url", &url], args].concat(), |command| {
            command.env_remove("LEASEHOLD_REDIS_URL");
        });
        running.ended()
    };
    assert_eq!(run(&["run", "k", "echo", "--url", "x"]).out, "--url x\n");
    assert_eq!(run(&["list"]).status, 0);
    assert_eq!(run(&["list", "--url-file", "url"]).status, 64);
}
