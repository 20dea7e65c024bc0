//! The server is silent, or takes the lease away.

use std::time::Duration;

use crate::support::{Place, RedisServer, runs, until};

#[test]
fn a_command_is_dead_before_the_next_one_starts() {
    let place = Place::new();
    let deaf = "trap '' TERM; echo $$ > first; while :; do sleep 0.1; done";
    let first = place.start(&["run", "--ttl", "4s", "-k", "1s", "k", "-c", deaf]);
    place.line("first");
    let next = "kill -0 $(cat first) 2>/dev/null && echo both; echo second";
    let second = place.start(&["run", "k", "-c", next]);
    until("the second waits", || place.in_use("k") == (1, 1));
    place.server.pause();
    place.pass(Duration::from_secs(6));
    place.server.resume();
    let first = first.ended();
    assert_eq!(first.status, 79, "{}", first.err);
    assert!(first.err.starts_with("leasehold: the lock on `k` was lost"), "{}", first.err);
    let second = second.ended();
    assert_eq!((second.status, &*second.out), (0, "second\n"), "{}", second.err);
}

#[test]
fn a_short_silence_is_not_noticed() {
    let place = Place::new();
    let running =
        place.start(&["run", "--ttl", "15s", "-k", "1s", "k", "-c", "echo > ready; sleep 9"]);
    place.line("ready");
    place.pass(Duration::from_secs(4));
    place.server.pause();
    place.pass(Duration::from_secs(3));
    place.server.resume();
    let ended = running.ended();
    assert_eq!((ended.status, &*ended.err), (0, ""));
}

#[test]
fn a_command_keeps_its_key_over_a_restart_without_data() {
    let mut place = Place::new();
    let start = |place: &Place, script: &str| {
        place.start_with(&["run", "--ttl", "6s", "k", "-c", script], |command| {
            command.env_remove("LEASEHOLD_REDIS_QUARANTINE");
        })
    };
    let first = start(&place, "echo > ready; until [ -e go ]; do sleep 0.1; done; echo >> first");
    place.line("ready");
    place.server.restart_empty();
    let second = start(&place, "cat first");
    until("the second waits", || place.in_use("k") == (1, 1));
    std::fs::write(place.file("go"), "").unwrap();
    let (first, second) = (first.ended(), second.ended());
    assert_eq!((first.status, &*first.err), (0, ""));
    assert_eq!((second.status, &*second.out), (0, "\n"), "{}", second.err);
}

#[test]
fn a_server_that_comes_back_in_time_is_waited_for() {
    let mut place = Place::new();
    place.server.kill();
    let waits = place.start(&["run", "-n", "--server-wait", "20", "--verbose", "k", "true"]);
    until("it has noticed", || waits.err().contains("trying again"));
    place.server.start_again();
    assert_eq!(waits.ended().status, 0);
}

#[test]
fn a_job_with_a_minimum_hold_is_not_skipped_for_a_restart() {
    let mut place = Place::new();
    place.server.kill();
    let waits = place.start(&["run", "--min-hold", "1m", "--verbose", "k", "true"]);
    until("it has noticed", || waits.err().contains("trying again"));
    place.server.start_again();
    assert_eq!(waits.ended().status, 0);
}

#[test]
fn a_ttl_that_may_be_meant_as_milliseconds_gets_a_warning() {
    let place = Place::new();
    let by_variable = place.start_with(&["run", "k", "true"], |command| {
        command.env("LEASEHOLD_TTL", "30000");
    });
    for ended in [by_variable.ended(), place.run(&["run", "--ttl", "30000", "k", "true"])] {
        let warnings = ended.err.matches("`30000` has no unit, and is read as seconds (8h 20m)");
        assert_eq!((ended.status, warnings.count()), (0, 1), "{}", ended.err);
    }
    assert_eq!(place.run(&["run", "-w", "86400", "k", "true"]).err, "");
}

#[test]
fn a_server_that_has_just_started_is_waited_for() {
    let place = Place::new();
    let waits = place.start_with(&["run", "-n", "--server-wait", "20", "k", "true"], |command| {
        command.env_remove("LEASEHOLD_REDIS_QUARANTINE").env("LEASEHOLD_REDIS_MAX_TTL", "2s");
    });
    let ended = waits.ended();
    assert_eq!(ended.status, 0, "{}", ended.err);
}

#[test]
fn a_server_that_stays_away_is_not_waited_for_without_end() {
    let mut place = Place::new();
    let holder = place.start(&["run", "k", "-c", "echo > held; sleep 60"]);
    place.line("held");
    let waits = place.start(&["run", "--server-wait", "1", "k", "true"]);
    until("it waits", || place.in_use("k") == (1, 1));
    place.server.kill();
    let ended = waits.ended();
    assert_eq!(ended.status, 69, "{}", ended.err);
    assert!(ended.err.starts_with("leasehold: "), "{}", ended.err);
    drop(holder);
}

#[test]
fn a_release_without_an_answer_does_not_change_the_status() {
    let place = Place::new();
    let running = place.start(&[
        "run",
        "--server-wait=1",
        "k",
        "-c",
        "echo > ready; until [ -e go ]; do sleep 0.1; done; exit 4",
    ]);
    place.line("ready");
    place.server.pause();
    std::fs::write(place.file("go"), "").unwrap();
    let ended = running.ended();
    place.server.resume();
    assert_eq!(ended.status, 4);
    assert!(ended.err.contains("may stay locked"), "{}", ended.err);
}

#[test]
fn a_release_that_fails_until_the_lease_ends_names_no_time_left() {
    let place = Place::new();
    let script = "echo > ready; until [ -e go ]; do sleep 0.1; done";
    let running = place.start(&["run", "--ttl", "8s", "k", "-c", script]);
    place.line("ready");
    place.server.pause();
    std::fs::write(place.file("go"), "").unwrap();
    let ended = running.ended();
    place.server.resume();
    assert_eq!(ended.status, 0, "{}", ended.err);
    assert!(ended.err.contains("`k` was left to expire"), "{}", ended.err);
}

#[test]
fn a_job_that_ends_during_a_restart_releases_and_holds_nobody_up() {
    let mut place =
        Place::on(RedisServer::start_with(&["--appendonly", "yes", "--appendfsync", "always"]));
    let start = |place: &Place, args: &[&str]| {
        place.start_with(&[&["run", "--ttl", "60"], args].concat(), |command| {
            command.env_remove("LEASEHOLD_REDIS_QUARANTINE");
        })
    };
    assert_eq!(start(&place, &["opens", "true"]).ended().status, 0);
    let script = "echo > ready; until [ -e go ]; do sleep 0.1; done";
    let job = start(&place, &["-n", "--verbose", "--min-hold", "1h", "k", "-c", script]);
    place.line("ready");
    place.server.kill();
    std::fs::write(place.file("go"), "").unwrap();
    until("the release has failed", || job.err().contains("not released yet"));
    place.server.start_again();
    let job = job.ended();
    assert_eq!(job.status, 0);
    assert!(!job.err.contains("may stay locked"), "{}", job.err);

    // A holder that is missing would be waited for until its lease of 60 s is over.
    let other = start(&place, &["-w", "15", "other", "true"]).ended();
    assert_eq!(other.status, 0, "{}", other.err);
    let held = place.run(&["inspect", "--json", "k"]).out;
    assert!(held.contains(r#""released":true"#), "{held}");
}

#[test]
fn a_wait_is_a_bound_whatever_the_server_does() {
    let mut place = Place::new();
    let gives_up = |place: &Place| {
        let started = place.now();
        let ended = place.run(&["run", "-w", "1", "k", "true"]);
        let took = place.now().since(started);
        assert_eq!(ended.status, 69, "{}", ended.err);
        assert!(took >= Duration::from_secs(1) && took < Duration::from_secs(8), "{took:?}");
    };
    place.server.pause();
    gives_up(&place);
    place.server.kill();
    gives_up(&place);
}

#[test]
fn a_full_stderr_stops_neither_the_renewals_nor_the_end_of_the_command() {
    let mut place = Place::new();
    let (_unread, stderr) = std::io::pipe().unwrap();
    let job = "trap '' TERM; yes >&2 & echo $$ > pid; while :; do sleep 0.1; done";
    let args = ["run", "--verbose", "--ttl", "6s", "-k", "0.5", "k", "-c", job];
    let _running = place.start_with(&args, |command| {
        command.env_remove("LEASEHOLD_REDIS_QUARANTINE").stderr(stderr);
    });
    let pid = place.line("pid");
    // Long enough for a warning.
    place.server.kill();
    place.pass(Duration::from_millis(1_500));
    place.server.start_again();
    place.pass(Duration::from_secs(7));
    assert!(runs(&pid) && place.in_use("k") == (1, 0));
    place.server.kill();
    until("the command has ended", || !runs(&pid));
}
