//! Process control on Windows. A job object contains all processes of the command, and kills them
//! when this process exits.

use std::{ffi::OsStr, future::pending, io, process::ExitStatus, time::Duration};

use leasehold::{Guard, Runtime};
use process_wrap::tokio::{ChildWrapper, CommandWrap, JobObject, KillOnDrop};
use tokio::{
    process::Command,
    signal::windows::{CtrlBreak, CtrlC, ctrl_break, ctrl_c},
};

use super::SIGINT;
use crate::status::Failure;

/// Nothing is known before the attempt to start it.
pub(in crate::run) const fn check_program(_name: &OsStr) -> io::Result<()> {
    Ok(())
}

/// The same holds for what a shell would start.
pub(in crate::run) const fn check_shell_text(
    _shell: &OsStr,
    _text: &str,
) -> Result<(), (String, io::Error)> {
    Ok(())
}

/// Stands for the descriptor that a command inherits on Unix.
pub(crate) struct Descriptor;

impl Descriptor {
    pub(crate) const fn open() -> io::Result<Self> {
        Ok(Self)
    }
}

/// The keys that end programs.
pub(in crate::run) struct Signals {
    ctrl_c: CtrlC,
    ctrl_break: CtrlBreak,
}

impl Signals {
    /// From now on, these keys don't end this process by themselves.
    pub(in crate::run) fn listen(_signal_first: bool) -> Result<Self, Failure> {
        let listen = || Ok(Self { ctrl_c: ctrl_c()?, ctrl_break: ctrl_break()? });
        listen().map_err(|error: io::Error| Failure::system("can't wait for signals", &error))
    }

    /// The next of these keys. It ends the wait for the lock.
    pub(in crate::run) async fn next(&mut self) -> i32 {
        tokio::select! {
            _ = self.ctrl_c.recv() => SIGINT,
            _ = self.ctrl_break.recv() => SIGINT,
        }
    }

    /// Never returns: the console sends these keys to the command too.
    pub(in crate::run) async fn for_command(&mut self) -> ReceivedSignal {
        pending().await
    }

    /// Never any, for the same reason.
    pub(in crate::run) const fn take(&mut self) -> Option<ReceivedSignal> {
        None
    }
}

/// A signal to forward to the command. Windows has none.
#[derive(Clone, Copy, Debug)]
pub(in crate::run) enum ReceivedSignal {}

impl ReceivedSignal {
    pub(in crate::run) const fn number(self) -> i32 {
        match self {}
    }

    pub(in crate::run) const fn is_terminating(self) -> bool {
        match self {}
    }

    pub(in crate::run) const fn may_be_reload(self) -> bool {
        match self {}
    }

    pub(in crate::run) const fn has_caused(self, _status: u8) -> bool {
        match self {}
    }
}

/// A running command, with what it started.
pub(in crate::run) struct ProcessTree {
    job: Box<dyn ChildWrapper>,
    /// Whether [`status`](Self::status) has reported the end of the first process.
    first_has_ended: bool,
}

impl ProcessTree {
    /// Starts the command.
    pub(in crate::run) fn start(
        command: Command,
        _descriptor: Option<Descriptor>,
        _signals: &Signals,
        _kill_after: Duration,
        _left: impl FnOnce() -> Duration,
    ) -> io::Result<Self> {
        let job = CommandWrap::from(command).wrap(KillOnDrop).wrap(JobObject).spawn()?;
        Ok(Self { job, first_has_ended: false })
    }

    /// How its first process has ended, if it has.
    pub(in crate::run) fn status(&mut self) -> io::Result<Option<ExitStatus>> {
        // The job object itself ends with the last process.
        let status = self.job.inner_mut().try_wait()?;
        self.first_has_ended = status.is_some();
        Ok(status)
    }

    /// Ready when its first process has ended. The others are polled. Cancel safe.
    pub(in crate::run) async fn changed(&mut self) {
        if self.first_has_ended {
            return pending().await;
        }
        let _read_by_status = self.job.inner_mut().wait().await;
    }

    /// Windows has no watchdog or job control, so this need not be called again.
    pub(in crate::run) const fn supervise(&mut self, _: &Guard, _: &Runtime) -> Duration {
        Duration::MAX
    }

    /// Always `false`, since there is no watchdog.
    pub(in crate::run) const fn killed_by_watchdog(&mut self) -> bool {
        false
    }

    /// There is nothing to pass on.
    pub(in crate::run) const fn forward(&self, never: ReceivedSignal, _: &Runtime) {
        match never {}
    }

    /// Always `false`, since there is no SIGTERM.
    pub(in crate::run) const fn all_received_sigterm(&self) -> bool {
        false
    }

    /// Ends all processes of the command. There is no way to ask first.
    pub(in crate::run) fn stop(&mut self, _: &Runtime) {
        self.kill();
    }

    /// Does nothing, since no signal can pause the command.
    pub(in crate::run) const fn resume(&self) {}

    /// Ends all processes of the command.
    pub(in crate::run) fn kill(&mut self) {
        let _nobody_is_left = self.job.start_kill();
    }

    /// One entry if any process still runs, since the job object does not name them.
    pub(in crate::run) fn still_running(&mut self) -> Vec<String> {
        let runs = matches!(self.job.try_wait(), Ok(None));
        runs.then(|| "its job object".to_owned()).into_iter().collect()
    }

    /// The same, since no process can leave the job object.
    pub(in crate::run) fn running_steps(&mut self) -> Vec<String> {
        self.still_running()
    }

    /// Always `None`, since dropping the job object ends its processes.
    pub(in crate::run) fn into_remaining(self) -> Option<Box<Self>> {
        None
    }

    /// The job object has every process that the command has started.
    pub(in crate::run) const fn can_list_all(&self) -> bool {
        true
    }
}
