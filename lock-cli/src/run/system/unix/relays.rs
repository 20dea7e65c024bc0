//! Finds the processes of a command that pass signals on: a nested `leasehold`, and `timeout`. If
//! they were signalled together with their descendants, those would receive the signal twice.

use rustix::process::Pid;

use super::processes::{self, Process};
use crate::args::Watchdog;

/// The processes to leave out, so that a signal to the others reaches each process once.
///
/// A nested `leasehold` gets the signal in place of its command. `timeout` does not, since it
/// passes on only the first signal, and not to all descendants. It exits with its child. With
/// `--kill-after` it gets the signal too, which starts its timer.
///
/// With `must_reach_all`, a nested `leasehold --signal-first` is left out like `timeout`.
pub(super) fn spared(listed: &[Process], must_reach_all: bool) -> Vec<Pid> {
    let mut spared = Vec::new();
    for parent in listed {
        let children = || listed.iter().filter(|child| child.parent == Some(parent.pid));
        if parent.name == "timeout" && children().next().is_some() && !has_kill_after(parent) {
            spared.push(parent.pid);
        }

        // Only a `leasehold` that is running a command has a watchdog, whatever its file name is.
        let Some(watchdog) = children().find(|child| is_watchdog(child)) else { continue };
        if parent.stopped || must_reach_all && is_signal_first(watchdog) {
            spared.extend([parent.pid, watchdog.pid]);
            continue;
        }

        // Older children were inherited through `exec`, and are not a part of its command.
        let order = |process: &Process| (process.started, process.pid.as_raw_nonzero());
        let command = processes::select_with_descendants(listed, |process| {
            process.parent == Some(parent.pid) && order(process) >= order(watchdog)
        });
        spared.extend(command.iter().map(|process| process.pid));
    }
    spared
}

/// Whether a nested `leasehold --signal-first` keeps forwarded signals from some processes.
pub(super) fn has_shield(listed: &[Process]) -> bool {
    listed.iter().any(|process| is_watchdog(process) && is_signal_first(process))
}

fn is_watchdog(process: &Process) -> bool {
    process.session == Some(process.pid)
        && process.arguments().first().is_some_and(|name| name == Watchdog::NAME)
}

fn is_signal_first(watchdog: &Process) -> bool {
    watchdog.arguments().iter().any(|argument| argument == "--signal-first")
}

/// Reads the options of `timeout`, which come before its duration. They can be abbreviated or
/// combined, and only `--kill-after` and `--signal` take a value.
fn has_kill_after(timeout: &Process) -> bool {
    let mut arguments = timeout.arguments().into_iter().skip(1);
    while let Some(option) = arguments.next().filter(|argument| argument.starts_with('-')) {
        let name = option.strip_prefix("--");
        let name = name.unwrap_or_else(|| option.trim_start_matches(['-', 'f', 'p', 'v']));
        if name.starts_with('k') {
            return true;
        }
        if !name.is_empty() && "signal".starts_with(name) {
            arguments.next();
        }
    }
    false
}
