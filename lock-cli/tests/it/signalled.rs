//! Signals, and the end of `leasehold` itself.

use std::time::Duration;

use crate::support::{Place, runs, until};

#[test]
fn a_signal_ends_the_whole_command_and_frees_the_key() {
    let place = Place::new();
    for (name, status) in [("TERM", 143), ("HUP", 129)] {
        let file = format!("{name}.pid");
        let script = format!("sleep 60 & echo $$ $! > {file}; wait; true");
        let running = place.start(&["run", "k", "-c", &script]);
        let line = place.line(&file);
        running.signal(name);
        let ended = running.ended();
        assert_eq!((ended.status, &*ended.err), (status, ""), "{name}");
        assert_eq!(ended.signal, Some(status - 128), "it ends by the signal, as its command did");
        for pid in line.split(' ') {
            assert!(!runs(pid), "{pid} of {line} runs after {name}");
        }
        assert_eq!(place.run(&["run", "-n", "k", "true"]).status, 0);
    }
}

#[test]
fn a_command_can_end_in_its_own_way() {
    let place = Place::new();
    let script = "trap 'echo bye; exit 7' TERM; echo > ready; while :; do sleep 0.1; done";
    let running = place.start(&["run", "k", "-c", script]);
    place.line("ready");
    running.signal("TERM");
    let ended = running.ended();
    assert_eq!((ended.status, &*ended.out), (7, "bye\n"));
}

#[test]
fn a_signal_ends_the_wait_and_nobody_stays_in_the_queue() {
    let place = Place::new();
    let holder = place.start(&["run", "k", "-c", "echo > held; sleep 60"]);
    place.line("held");
    let waiter = place.start(&["run", "k", "true"]);
    until("it waits", || place.in_use("k") == (1, 1));
    let started = place.now();
    waiter.signal("TERM");
    assert_eq!(waiter.ended().signal, Some(15));
    let took = place.now().since(started);
    assert!(took < Duration::from_secs(1), "{took:?}");
    assert_eq!(place.in_use("k"), (1, 0));
    drop(holder);
}

#[test]
fn a_signal_that_nohup_ignores_stays_ignored() {
    let place = Place::new();
    let leasehold = env!("CARGO_BIN_EXE_leasehold");
    let outer = format!("trap '' HUP; exec {leasehold} run k -c 'echo > ready; sleep 1; exit 5'");
    // The outer one is only there to be a shell in a session of its own.
    let running = place.start(&["run", "outer", "-c", &outer]);
    place.line("ready");
    // It goes on to the shell's group, which is `leasehold` by now.
    running.signal("HUP");
    assert_eq!(running.ended().status, 5);
}

#[test]
fn the_status_is_known_if_the_end_of_children_was_ignored() {
    let place = Place::new();
    let leasehold = env!("CARGO_BIN_EXE_leasehold");
    // Not every shell can ignore it.
    let ignore = format!("trap '' CHLD; exec {leasehold} run k -c 'exit 5'");
    let ended = place.run(&["run", "outer", "bash", "-c", &ignore]);
    assert_eq!((ended.status, &*ended.err), (5, ""));
}

#[test]
fn a_paused_command_keeps_its_key() {
    let place = Place::new();
    let script = "echo > ready; sleep 1; echo done";
    let running = place.start(&["run", "--ttl", "2s", "k", "-c", script]);
    place.line("ready");
    running.signal("TSTP");
    place.pass(Duration::from_secs(3));
    assert_eq!((place.in_use("k"), &*running.out()), ((1, 0), ""));
    running.signal("CONT");
    let ended = running.ended();
    assert_eq!((ended.status, &*ended.out), (0, "done\n"), "{}", ended.err);
}

#[test]
fn if_leasehold_is_killed_all_of_the_command_ends_before_the_next_runs() {
    let place = Place::new();
    // What it starts ends too, even if it does not want to.
    let script = "(trap '' TERM; while :; do sleep 0.1; done) & echo $$ $! > pids; wait; true";
    let running = place.start(&["run", "--ttl", "3s", "k", "-c", script]);
    let pids = place.line("pids");
    let started = place.now();
    running.signal("KILL");
    let next = place.start(&["run", "k", "-c", "echo > next; sleep 60"]);
    place.line("next");
    for pid in pids.split(' ') {
        assert!(!runs(pid), "{pid} of {pids} still runs");
    }
    let took = place.now().since(started);
    assert!(took < Duration::from_secs(4), "{took:?}");
    drop(next);
}

#[test]
fn a_command_is_guarded_from_its_first_moment() {
    let place = Place::new();
    // Which of the two processes is faster is a matter of chance.
    let start = |round: usize| {
        let (key, signal) = (format!("k{round}"), ["KILL", "STOP"][round % 2]);
        let script = format!("trap '' TERM; kill -{signal} $PPID; echo $$ > {key}; exec sleep 60");
        let running = place.start(&["run", "--ttl", "3s", "-k", "0.1", &key, "-c", &script]);
        (place.line(&key), running)
    };
    for (pid, _running) in &(0..20).map(start).collect::<Vec<_>>() {
        until("the command has ended", || !runs(pid));
    }
}

/// A master that reloads at HUP and drains at TERM, and a worker that any signal ends.
const SERVICE: &str = "sleep 60 & echo $! >> workers
    for name in HUP USR1 WINCH TERM; do trap \"echo $name >> seen\" $name; done
    echo >> ready; until [ -e drained ]; do sleep 0.05; done; kill $!; wait";

#[test]
fn with_signal_first_a_service_is_reloaded_and_drained_but_a_loss_ends_all_of_it() {
    let place = Place::new();
    let elect = || place.start(&["elect", "--signal-first", "-k", "0.2", "k", "-c", SERVICE]);
    let leader = elect();
    place.line("ready");
    let (worker, standby) = (place.line("workers"), elect());
    until("the second stands", || place.in_use("k") == (1, 1));
    for name in ["HUP", "USR1", "WINCH"] {
        standby.signal(name);
        leader.signal(name);
        until(name, || place.read("seen").contains(name));
    }
    assert!(runs(&worker));
    standby.signal("TERM");
    assert_eq!(standby.ended().signal, Some(15), "only TERM has ended its wait");

    assert_eq!(place.run(&["revoke", "k"]).status, 0);
    until("it leads again, in spite of the HUP", || place.read("ready").len() == 2);
    assert!(!runs(&worker));
    std::fs::write(place.file("seen"), "").unwrap();
    leader.signal("TERM");
    assert_eq!(place.line("seen"), "TERM");
    assert!(runs(place.read("workers").lines().last().unwrap()));
    std::fs::write(place.file("drained"), "").unwrap();
    assert_eq!(leader.ended().status, 0);
}

#[test]
fn if_leasehold_stands_still_its_command_is_killed_at_the_end_of_the_lease() {
    let place = Place::new();
    let running = place.start(&["run", "--ttl", "3s", "k", "-c", "echo $$ > pid; exec sleep 60"]);
    let pid = place.line("pid");
    place.pass(Duration::from_secs(4));
    assert!(runs(&pid), "each renewal moves the deadline");
    running.signal("STOP");
    until("the command has ended", || !runs(&pid));
    running.signal("CONT");
    let ended = running.ended();
    assert!(ended.status == 79 && ended.err.contains("was lost"), "{ended:?}");
}
