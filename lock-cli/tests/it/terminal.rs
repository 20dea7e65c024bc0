//! Job control: a terminal stops `leasehold` only together with the whole command.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::fs;

use crate::support::{Place, Running, runs, signal, until};

/// Runs `line` in a shell with job control. When the shell has its terminal back, it writes
/// `stopped` and waits for Enter. Then it continues the job, and writes its `status`.
///
/// `sh work` is a worker that ends when `enough` is written. It starts no process: a shell that
/// waits for the `exec` of a stopped child does not show as stopped.
fn shell(place: &Place, line: &str) -> Running {
    fs::write(place.file("work"), "mkfifo enough; echo $$ > worker; read line < enough").unwrap();
    place.script(true, &format!("set -m; {line}; echo > stopped; read; fg; echo $? > status"))
}

fn until_stopped(place: &Place, worker: &str) {
    place.line("stopped");
    let state = || fs::read_to_string(format!("/proc/{worker}/status")).unwrap();
    until("the worker stops", || state().contains("T (stopped)"));
}

fn goes_on_to_its_end(place: &Place, mut shell: Running) {
    shell.types("\n");
    let _written_once_it_is_read = place.script(false, "echo > enough");
    assert_eq!(place.line("status"), "0", "{}", shell.out());
}

/// `setsid` takes the worker out of the group that the terminal stops.
#[test]
fn ctrl_z_stops_the_whole_command_which_goes_on_only_under_its_lease() {
    for ttl in ["60s", "3s"] {
        let place = Place::new();
        let mut shell = shell(&place, &format!("$L run --ttl {ttl} k -c 'setsid sh work & wait'"));
        let worker = place.line("worker");
        shell.types("\x1a");
        until_stopped(&place, &worker);
        if ttl == "60s" {
            goes_on_to_its_end(&place, shell);
            continue;
        }
        until("the lease is over", || place.in_use("k") == (0, 0));
        until("the worker is killed, before `fg` could continue it", || !runs(&worker));
        shell.types("\n");
        assert_eq!(place.line("status"), "79", "{}", shell.out());
    }
}

#[test]
fn ctrl_z_works_after_the_first_process_and_if_that_does_not_stop() {
    for line in [
        "$L run --wait-for-all k -c 'sh work &'",
        "$L run --wait-for-all k -c 'setsid sh work &'",
        "$L run k timeout 1h sh work",
        "$L run k -c 'trap : TSTP; sh work'",
    ] {
        let place = Place::new();
        let mut shell = shell(&place, line);
        let worker = place.line("worker");
        shell.types("\x1a");
        until_stopped(&place, &worker);
        goes_on_to_its_end(&place, shell);
    }
}

#[test]
fn a_use_of_the_terminal_from_the_background_stops_the_whole_command() {
    for access in ["stty -echo", "read line"] {
        let place = Place::new();
        let job = format!("setsid sh work & until [ -s worker ]; do :; done; {access} < /dev/tty");
        let _shell = shell(&place, &format!("$L run --ttl 3 k -c '{job}' & wait"));
        let worker = place.line("worker");
        until_stopped(&place, &worker);
        until("the worker is killed with its lease", || !runs(&worker));
    }
}

#[test]
fn ctrl_z_stops_a_candidate_that_waits_again() {
    let place = Place::new();
    let mut shell = shell(&place, "$L elect k -c 'echo $PPID > wrapper; exec sleep 60'");
    let wrapper = place.line("wrapper");
    let _next = place.start(&["run", "k", "-c", "echo > next; exec sleep 60"]);
    until("the next waits", || place.in_use("k") == (1, 1));
    assert_eq!(place.run(&["revoke", "k"]).status, 0);
    place.line("next");
    until("the candidate waits", || place.in_use("k") == (1, 1));
    shell.types("\x1a");
    until_stopped(&place, &wrapper);
    signal(&wrapper, "KILL");
}

/// The command itself sends the signal of Ctrl-Z, from its first moment on, and ignores it.
#[test]
fn ctrl_z_while_the_command_starts_does_not_hang() {
    let place = Place::new();
    let job = "trap '' TSTP; i=0; while [ $i -lt 2000 ]; do kill -TSTP 0; i=$((i + 1)); done";
    fs::write(place.file("job"), job).unwrap();
    let rounds = "set -m; for i in $(seq 20); do $L run k sh job || exit; echo > done$i; done";
    let _shell = place.script(true, rounds);
    for round in 1..=20 {
        place.line(&format!("done{round}"));
    }
}

/// `leasehold` gives a command a second to stop, and then looks at its processes for each signal.
#[test]
fn the_end_of_a_command_that_ignores_ctrl_z_stops_nobody() {
    let place = Place::new();
    let job = "trap '' TSTP; (sleep 1.3; echo > $1) & until [ -e $1 ]; do kill -TSTP 0; done";
    fs::write(place.file("job"), job).unwrap();
    let rounds = "set -m; for i in 1 2 3; do $L run k sh job $i || break; done; echo $i $? > ended";
    let _shell = place.script(true, &format!("{rounds}; jobs -s > stopped; echo > done"));
    place.line("done");
    assert_eq!((&*place.line("ended"), &*place.read("stopped")), ("3 0", ""));
}

#[test]
fn only_a_terminal_gets_an_early_line_about_a_missing_server() {
    let place = Place::new();
    let missing = place.file("missing").display().to_string();

    for url in [format!("redis+unix://{missing}"), format!("host={missing} dbname=shop")] {
        let script =
            format!("LEASEHOLD_REDIS_QUARANTINE= $L --url '{url}' run --server-wait 1 k true");
        let at_terminal = place.script(true, &script);
        let under_cron = place.script(false, &script).ended();

        assert_eq!((under_cron.status, under_cron.err.lines().count()), (69, 1));
        let shown = at_terminal.ended().out;
        assert_eq!(shown.matches("no lock yet, trying again").count(), 1, "{shown}");
    }
}
