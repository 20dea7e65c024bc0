//! Finds the processes of a command that pass signals on: a nested `leasehold`, and `timeout`. If
//! they were signalled together with their descendants, those would receive the signal twice.

use rustix::process::Pid;

use super::processes::{self, Process};
use crate::args::Watchdog;

/// The processes to leave out, so that a signal to the others reaches each process once.
///
/// A nested `leasehold` gets the signal in place of its command. `timeout` does not, since it
/// passes on only the first signal, and not to all descendants. It exits with its child.
///
/// With `must_reach_all`, the same holds for a nested `leasehold --signal-first`.
pub(super) fn spared(listed: &[Process], must_reach_all: bool) -> Vec<Pid> {
    let mut spared = Vec::new();
    for parent in listed {
        let children = || listed.iter().filter(|child| child.parent == Some(parent.pid));
        if parent.name == "timeout" && children().next().is_some() {
            spared.push(parent.pid);
        }

        // Only a `leasehold` that is running a command has a watchdog, whatever its file name is.
        let Some(watchdog) = children().find(|child| is_watchdog(child)) else { continue };
        if parent.stopped || must_reach_all && parent.has_argument("--signal-first") {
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

fn is_watchdog(process: &Process) -> bool {
    process.session == Some(process.pid) && process.has_argument(Watchdog::NAME)
}
