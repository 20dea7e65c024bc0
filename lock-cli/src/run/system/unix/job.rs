//! The command as processes: started, signalled, ended.

use std::{io, process::ExitStatus, time::Duration};

use process_wrap::tokio::{ChildWrapper, CommandWrap};
use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group},
};
use tokio::process::Command;

use super::{Signals, guardian::Guardian};
use crate::status::say;

/// A running command, with the processes that it has started.
pub(in crate::run) struct Job {
    first: Box<dyn ChildWrapper>,
    pid: Pid,
    /// Whether it has a process group of its own, which is then signalled as a whole.
    group: bool,
    ended: bool,
    /// Only without a terminal. If the guardian can't be started, there is still the signal that Linux sends.
    _guardian: Option<Guardian>,
}

impl Job {
    /// Starts the command. With a terminal, it stays in the process group of this process: in its own group, it would be stopped when it
    /// reads from the terminal.
    ///
    /// If this process is killed, the whole command gets TERM, and KILL later. On Linux the first process also gets TERM when the thread
    /// that has started it ends. So call this on the main thread.
    pub(in crate::run) fn start(
        mut command: Command,
        signals: &Signals,
        kill_after: Duration,
    ) -> io::Result<Self> {
        let terminal = signals.has_terminal();
        if !terminal {
            command.process_group(0);
        }
        let mut command = CommandWrap::from(command);
        #[cfg(target_os = "linux")]
        command.wrap(process_wrap::tokio::PropagateThreadDeath::default());
        let first = command.spawn()?;
        let pid = first.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        let pid = pid.ok_or_else(|| io::Error::other("the command has no process"))?;
        let guardian = if terminal { None } else { Guardian::of(pid, kill_after).ok() };
        Ok(Self { first, pid, group: !terminal, ended: false, _guardian: guardian })
    }

    /// Waits for the end of its first process. Cancel safe.
    pub(in crate::run) async fn ended(&mut self) -> io::Result<ExitStatus> {
        let status = self.first.wait().await?;
        self.ended = true;
        Ok(status)
    }

    /// Passes a signal on to the command. Returns whether it asks the command to end.
    pub(in crate::run) fn pass_on(&self, signal: Signal) -> bool {
        let _nobody_is_left = self.signal(signal);
        [Signal::TERM, Signal::HUP, Signal::INT, Signal::QUIT].contains(&signal)
    }

    /// Asks the whole command to end.
    pub(in crate::run) fn stop(&self) {
        let _nobody_is_left = self.signal(Signal::TERM);
        // A paused command must go on in order to end.
        let _nobody_is_left = self.signal(Signal::CONT);
    }

    /// Kills the whole command.
    pub(in crate::run) fn kill(&self) {
        if self.signal(Signal::KILL) == Err(Errno::PERM) {
            say("the lock was lost, but the command runs as another user and can't be stopped");
        }
    }

    /// Sends a signal to the whole command, or only to its first process if there is a terminal.
    fn signal(&self, signal: Signal) -> rustix::io::Result<()> {
        match (self.group, self.ended) {
            (true, _) => kill_process_group(self.pid, signal),
            (false, false) => kill_process(self.pid, signal),
            // The number may belong to another process now.
            (false, true) => Ok(()),
        }
    }

    /// The processes that still run after the first one has ended, as far as they can be known.
    pub(in crate::run) fn still_running(&self) -> Vec<String> {
        if !self.group || test_kill_process_group(self.pid).is_err() {
            return Vec::new();
        }
        members(self.pid)
    }
}

/// The processes of a group that still run, by name and number.
#[cfg(target_os = "linux")]
fn members(group: Pid) -> Vec<String> {
    let group = group.as_raw_nonzero().to_string();
    let Ok(processes) = std::fs::read_dir("/proc") else {
        return Vec::new();
    };
    let member = |stat: String| {
        // `123 (name) S 1 123 …`, where the name can hold anything.
        let (process, rest) = stat.rsplit_once(") ")?;
        let mut rest = rest.split(' ');
        let (state, _parent, of) = (rest.next()?, rest.next()?, rest.next()?);
        // A dead process may wait for its parent for long.
        let runs = of == group && !matches!(state, "Z" | "X");
        let (pid, name) = process.split_once(" (")?;
        runs.then(|| format!("{name} ({pid})"))
    };
    let stats = processes
        .filter_map(|process| std::fs::read_to_string(process.ok()?.path().join("stat")).ok());
    stats.filter_map(member).collect()
}

/// The group itself, where its members can't be listed.
#[cfg(not(target_os = "linux"))]
fn members(group: Pid) -> Vec<String> {
    vec![format!("process group {}", group.as_raw_nonzero())]
}
