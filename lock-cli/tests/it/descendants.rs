//! The command is all of its processes, wherever they go, with a terminal and without.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::fs;

use crate::support::{Place, runs, signal, until};

/// A command whose work is done by processes that ignore TERM until the file `go` is there: a
/// child, one in another process group, and an orphan in another session. Each adds its number to
/// `pids`. Returns the lines that start it, with the number of `leasehold` in `wrapper`.
fn scattered(place: &Place, options: &str) -> String {
    let work = "trap '' TERM; echo $$ >> pids; while [ -e work -a ! -e go ]; do sleep 0.1; done";
    fs::write(place.file("work"), work).unwrap();
    let job = "echo $PPID > wrapper; (setsid sh work &); timeout 1h sh work & sh work; echo done";
    fs::write(place.file("job"), job).unwrap();
    // The shell stays, since the end of its terminal would end the processes too.
    format!("$L run {options} k sh job 2> err; echo $? > status; read until_the_test_ends")
}

fn workers(place: &Place) -> Vec<String> {
    until("all work", || place.read("pids").lines().count() == 3);
    place.read("pids").lines().map(str::to_owned).collect()
}

#[test]
fn after_a_loss_no_descendant_is_left() {
    for terminal in [false, true] {
        let place = Place::new();
        let _shell = place.script(terminal, &scattered(&place, "-k 0.2"));
        let workers = workers(&place);
        assert_eq!(place.run(&["revoke", "k"]).status, 0);
        assert_eq!(place.line("status"), "79");
        assert!(!workers.iter().any(|pid| runs(pid)), "terminal: {terminal}");
        assert!(place.read("err").contains("the command was stopped: "), "{}", place.read("err"));
    }
}

#[test]
fn after_a_signal_the_key_is_kept_until_every_descendant_has_ended() {
    for terminal in [false, true] {
        let place = Place::new();
        let _shell = place.script(terminal, &scattered(&place, "-k 0.1"));
        let workers = workers(&place);
        signal(&place.line("wrapper"), "TERM");
        until("it says so", || place.read("err").contains("`k` stays locked"));
        assert!(workers.iter().all(|pid| runs(pid) && place.read("err").contains(pid)));
        assert_eq!(place.in_use("k"), (1, 0));
        fs::write(place.file("go"), "").unwrap();
        assert_eq!(place.line("status"), "143");
        assert!(!workers.iter().any(|pid| runs(pid)), "terminal: {terminal}");
        assert_eq!(place.in_use("k"), (0, 0));
    }
}

#[test]
fn if_leasehold_is_killed_no_descendant_is_left() {
    for terminal in [false, true] {
        let place = Place::new();
        let _shell = place.script(terminal, &scattered(&place, "-k 0.2"));
        let workers = workers(&place);
        until("the guardian is there", || children(&place.line("wrapper")).len() == 3);
        signal(&place.line("wrapper"), "KILL");
        until("all have ended", || !workers.iter().any(|pid| runs(pid)));
        assert_eq!(place.in_use("k"), (1, 0), "before the lease is over");
    }
}

#[test]
fn the_key_is_kept_for_the_background_if_asked_or_if_the_command_was_cut_off() {
    for (flags, end, status) in [(&["--wait-for-all"][..], "exit 3", 3), (&[], "kill -9 $$", 137)] {
        let place = Place::new();
        let script =
            format!("(until [ -e go ]; do sleep 0.1; done; echo rest) & echo $$ > first; {end}");
        let running = place.start(&[&["run"], flags, &["k", "-c", &script]].concat());
        until("the first process has ended", || !runs(&place.line("first")));
        assert_eq!(place.run(&["run", "-w", "0.3", "k", "true"]).status, 75);
        fs::write(place.file("go"), "").unwrap();
        let ended = running.ended();
        assert_eq!((ended.status, ended.signal, &*ended.out), (status, None, "rest\n"));
    }
}

#[test]
fn kill_remaining_lets_a_standby_replace_a_killed_service() {
    let place = Place::new();
    let elect = |service| {
        place.start(&[
            "elect",
            "--signal-first",
            "--kill-remaining",
            "-k",
            "0.5",
            "k",
            "-c",
            service,
        ])
    };
    let leader = elect("trap '' TERM; setsid sleep 60 & echo $! > worker; echo $$ > main; wait");
    let main = place.line("main");
    let standby = elect("[ -e /proc/$(cat worker) ] && echo overlap; echo elected");
    until("the standby is queued", || place.in_use("k") == (1, 1));

    signal(&main, "KILL");
    let output = leader.ended();
    assert_eq!((output.status, output.signal), (137, None), "{output:?}");
    assert_eq!(standby.ended().out, "elected\n");
}

#[test]
fn kill_remaining_holds_the_lock_during_cleanup_and_keeps_the_status() {
    let worker = "trap 'echo TERM >> signals' TERM; echo $$ > worker
        while [ -e work -a ! -e go ]; do sleep 0.1; done";

    for (terminal, status) in [(false, "0"), (true, "3")] {
        let place = Place::new();
        fs::write(place.file("work"), worker).unwrap();
        let job = format!("sh work & until [ -s worker ]; do sleep 0.1; done; exit {status}");
        let line = format!("$L run --kill-remaining --ttl 4m -k 1m k -c '{job}'; echo $? > status");

        let _shell = place.script(terminal, &line);
        place.line("signals");
        assert_eq!(place.in_use("k"), (1, 0));
        assert!(runs(&place.line("worker")));

        fs::write(place.file("go"), "").unwrap();
        assert_eq!(place.line("status"), status);
        assert_eq!(place.read("signals"), "TERM\n");
        assert_eq!(place.in_use("k"), (0, 0));
    }
}

#[test]
fn elect_suggests_kill_remaining_and_spares_workers_by_default() {
    let place = Place::new();

    let leader = place.start(&["elect", "k", "-c", "sleep 60 & echo $! > worker; kill -9 $$"]);
    let worker = place.line("worker");
    until("the worker is reported", || leader.err().contains("the command has ended: "));
    assert!(leader.err().contains(&format!("({worker}); --kill-remaining")), "{}", leader.err());
    assert!(runs(&worker));
    assert_eq!(place.in_use("k"), (1, 0));

    signal(&worker, "KILL");
    assert_eq!(leader.ended().status, 137);
}

#[test]
fn helper_that_exits_just_after_the_job_causes_no_warning() {
    let place = Place::new();
    // Like `tee`, the helper exits after the end of its input. The timed `read` delays that exit
    // without starting a process.
    let job = "mkfifo idle; exec > >(read line; read; read -t 0.1 <> idle; echo $line); echo done";

    let output = place.run(&["run", "k", "bash", "-c", job]);
    assert_eq!((output.status, &*output.out, &*output.err), (0, "done\n", ""));
}

#[test]
fn watchdog_is_gone_once_a_daemon_runs_without_the_lock() {
    let place = Place::new();

    let cli = place.start(&["run", "k", "-c", "sleep 60 & echo $! > daemon; echo $PPID > wrapper"]);
    let wrapper = place.line("wrapper");
    let daemon = place.line("daemon");
    until("the key is released", || place.in_use("k") == (0, 0));
    assert!(children(&wrapper).iter().all(|child| child.contains(&format!("\nPid:\t{daemon}\n"))));

    assert_eq!(cli.ended().status, 0);
    assert!(runs(&daemon));
    signal(&daemon, "KILL");
}

#[test]
fn orphans_that_end_do_not_stay_as_zombies() {
    let place = Place::new();
    let script = "(true & echo $! > orphan); echo > ready; sleep 60";
    let _running = place.start(&["run", "k", "-c", script]);
    place.line("ready");
    let orphan = format!("/proc/{}", place.line("orphan"));
    until("it is gone", || !fs::exists(&orphan).unwrap());
}

#[test]
fn what_the_shell_had_started_before_is_no_part_of_the_command() {
    let place = Place::new();
    let script = "sleep 60 & echo $! > other; exec $L run k -c 'echo > ready; sleep 60'";
    let running = place.script(false, script);
    place.line("ready");
    running.signal("TERM");
    assert_eq!(running.ended().signal, Some(15));
    assert!(runs(&place.line("other")));
    signal(&place.line("other"), "KILL");
}

#[test]
fn ctrl_c_ends_the_calling_script_unless_the_command_goes_on_well() {
    for (trap, goes_on) in [("-", false), ("'exit 3'", false), ("'exit 0'", true)] {
        let place = Place::new();
        let job = format!("trap {trap} INT; echo > ready; while :; do sleep 0.1; done");
        fs::write(place.file("job"), job).unwrap();
        let mut shell = place.script(true, "$L run k sh job; echo > after");
        place.line("ready");
        shell.types("\x03");
        shell.ended();
        assert_eq!(place.file("after").exists(), goes_on, "trap {trap}");
        assert_eq!(place.in_use("k"), (0, 0));
    }
}

#[test]
fn ctrl_c_reaches_a_command_outside_the_foreground_group() {
    for command in [
        "timeout 60 sh job",
        "-c 'timeout 60 sh job; true'",
        "bash -c 'timeout 60 sh job | cat'",
        "$L run inner timeout 60 sh job",
        "setsid bash -c 'sh job; true'",
    ] {
        let place = Place::new();
        let job = "trap 'echo > interrupted; exit 1' INT; echo > ready
            while [ -e job ]; do sleep 0.1; done";
        fs::write(place.file("job"), job).unwrap();
        let mut shell = place.script(true, &format!("$L run k {command}; true"));
        place.line("ready");

        shell.types("\x03");
        shell.ended();
        assert!(place.file("interrupted").exists(), "{command}");
        assert_eq!(place.in_use("k"), (0, 0), "{command}");
    }
}

#[test]
fn ctrl_c_arrives_once_and_spares_shielded_workers() {
    let place = Place::new();
    let work = "trap 'echo $1 >> interrupted' INT; echo > $1
        while [ -e work -a ! -e go ]; do sleep 0.1; done";
    fs::write(place.file("work"), work).unwrap();
    let job = "set -m; sh work group & set +m; setsid -f timeout 60 sh work session
        trap 'echo > forwarded' USR1; echo $PPID > wrapper; . ./work main";
    fs::write(place.file("job"), job).unwrap();
    let mut shell = place.script(true, "$L run k bash job; true");
    for name in ["group", "session", "main"] {
        place.line(name);
    }

    shell.types("\x03");
    place.line("interrupted");
    // Once this later signal is forwarded, `leasehold` has handled Ctrl-C.
    signal(&place.line("wrapper"), "USR1");
    place.line("forwarded");

    fs::write(place.file("go"), "").unwrap();
    shell.ended();
    assert_eq!(place.read("interrupted"), "main\n");
}

#[test]
fn ctrl_c_with_signal_first_spares_a_worker_behind_timeout() {
    let place = Place::new();
    let work = "trap 'echo $1 >> interrupted' INT; echo > $1
        while [ -e work -a ! -e go ]; do sleep 0.1; done";
    fs::write(place.file("work"), work).unwrap();
    let job = "timeout 60 sh work worker &
        trap 'echo > forwarded' USR1; echo $PPID > wrapper; . ./work main; wait";
    fs::write(place.file("job"), job).unwrap();
    let mut shell = place.script(true, "$L run --signal-first k bash job; true");
    place.line("worker");
    place.line("main");

    shell.types("\x03");
    place.line("interrupted");
    // Once this later signal is forwarded, `leasehold` has handled Ctrl-C.
    signal(&place.line("wrapper"), "USR1");
    place.line("forwarded");

    fs::write(place.file("go"), "").unwrap();
    shell.ended();
    assert_eq!(place.read("interrupted"), "main\n");
}

#[test]
fn ctrl_c_during_the_wait_ends_the_calling_script() {
    let place = Place::new();
    let _holder = place.start(&["run", "k", "-c", "echo > held; sleep 60"]);
    place.line("held");
    let mut shell = place.script(true, "$L run k true; echo > after");
    until("it waits", || place.in_use("k") == (1, 1));
    shell.types("\x03");
    shell.ended();
    assert!(!place.file("after").exists());
}

#[test]
fn at_a_terminal_the_command_reads_and_gets_an_interrupt_that_was_sent_by_kill() {
    let place = Place::new();
    let job = "read line; echo $line > typed; echo $PPID > wrapper; exec sleep 60";
    let mut shell = place.script(true, &format!("$L run k -c '{job}'; echo $? > status"));
    shell.types("yes\n");
    signal(&place.line("wrapper"), "INT");
    assert_eq!((&*place.line("typed"), &*place.line("status")), ("yes", "130"));
}

fn children(parent: &str) -> Vec<String> {
    let all = fs::read_dir("/proc").unwrap().flatten();
    let all = all.filter_map(|entry| fs::read_to_string(entry.path().join("status")).ok());
    all.filter(|status| status.contains(&format!("\nPPid:\t{parent}\n"))).collect()
}
