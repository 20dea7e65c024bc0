//! A second process, which ends the command if `leasehold` is killed. Nobody else could then end
//! what the command has started.

use std::{
    env,
    io::{self, Read as _},
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use leasehold::Runtime;
use rustix::process::{
    Pid, Signal, getpid, kill_process, kill_process_group, test_kill_process_group,
};

use super::processes::{self, Process};
use crate::{
    args::Guard,
    run::{
        command::{KEY, TOKEN},
        watching::LOOK,
    },
    status::say,
};

/// How often KILL is sent at most, since a process that is being started can escape it.
const KILLS: usize = 50;

/// The guardian of a command. Dropping this ends it. If this process is killed, nothing is dropped,
/// and the guardian ends the command.
pub(super) struct Guardian {
    pid: Pid,
    process: Option<Child>,
}

impl Guardian {
    /// Starts the guardian of `command`, which runs as `first`, and if `grouped` in that group.
    pub(super) fn of(
        command: &Command,
        first: Pid,
        grouped: bool,
        kill_after: Duration,
    ) -> io::Result<Self> {
        let mut guardian = Command::new(own_program()?);
        guardian.arg0(Guard::NAME).arg(format!("{}ms", kill_after.as_millis()));
        if grouped {
            guardian.arg(format!("--group={}", first.as_raw_nonzero()));
        }
        if let Some(first) = Process::read(first) {
            guardian.arg(format!("--first={}", first.pid.as_raw_nonzero()));
            guardian.arg(format!("--started={}", first.started));
        }
        let set = command.get_envs().filter_map(|(name, value)| Some((name, value?)));
        // The guardian is in its own group. Otherwise a signal to the group of this process would
        // end it too.
        guardian.envs(set).stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0);
        let process = guardian.spawn()?;
        Ok(Self { pid: Pid::from_child(&process), process: Some(process) })
    }

    pub(super) const fn pid(&self) -> Pid {
        self.pid
    }

    /// Takes note that somebody has ended it. Its number may belong to another process now.
    pub(super) fn has_ended(mut self) {
        self.process = None;
    }
}

impl Drop for Guardian {
    fn drop(&mut self) {
        // It is waited for, or a `leasehold` around this one would take it for a part of its
        // command.
        if let Some(process) = &mut self.process {
            let _it_is_gone = process.kill().and_then(|()| process.wait());
        }
    }
}

/// The path of this program. On Linux it works even after the file was replaced.
fn own_program() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { env::current_exe() }
}

/// What the second process does. It waits for the end of the first, which closes its input.
pub(crate) async fn guard(args: &Guard) -> u8 {
    let _closed = io::stdin().read_to_end(&mut Vec::new());
    let mut command = Orphans::of(args);
    if !command.signal(Some(Signal::TERM)) {
        return 0;
    }
    let runtime = Runtime::tokio();
    let end = runtime.now() + args.kill_after;
    // A paused command must go on in order to end.
    command.signal(Some(Signal::CONT));
    while runtime.now() < end && command.signal(None) {
        runtime.sleep(LOOK).await;
    }
    for _ in 0..KILLS {
        if !command.signal(Some(Signal::KILL)) {
            break;
        }
        runtime.sleep(LOOK).await;
    }
    // Last, since stderr may be a pipe that nobody reads.
    say("killed, so its command is stopped");
    0
}

/// The processes of a command whose `leasehold` is gone, so that they have no common ancestor.
struct Orphans {
    /// `None` once it is empty: its number may then belong to another group.
    group: Option<Pid>,
    /// Key and token, which the command has passed on to its processes.
    variables: Vec<String>,
    /// The processes found so far, each with its start.
    known: Vec<(Pid, u64)>,
}

impl Orphans {
    fn of(args: &Guard) -> Self {
        let variable = |name| format!("{name}={}", env::var(name).unwrap_or_default());
        Self {
            group: args.group.and_then(Pid::from_raw),
            variables: [KEY, TOKEN].map(variable).into(),
            known: args.first.and_then(Pid::from_raw).zip(args.started).into_iter().collect(),
        }
    }

    /// Sends a signal, if one is given, to each process once. Returns whether there are any.
    fn signal(&mut self, signal: Option<Signal>) -> bool {
        self.group.take_if(|group| test_kill_process_group(*group).is_err());
        let in_group = |process: &Process| self.group.is_some() && process.group == self.group;
        let listed = processes::with_descendants(|process| {
            process.pid != getpid()
                && (in_group(process)
                    || self.known.contains(&(process.pid, process.started))
                    || process.has_variables(&self.variables))
        });
        if let Some(signal) = signal {
            let _nobody_is_left = self.group.map(|group| kill_process_group(group, signal));
            for process in listed.iter().flatten().filter(|process| !in_group(process)) {
                let _it_has_ended = kill_process(process.pid, signal);
            }
        }
        let Some(listed) = listed else { return self.group.is_some() };
        self.known = listed.iter().map(|process| (process.pid, process.started)).collect();
        listed.iter().any(|process| !process.ended)
    }
}
