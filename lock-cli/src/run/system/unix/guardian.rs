//! A second process, which ends the command if `leasehold` is killed. Nobody else could then end what the command has started.

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    os::fd::OwnedFd,
    path::PathBuf,
    process::Stdio,
    time::Duration,
};

use leasehold::Runtime;
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::process::Command;

use crate::run::watching::LOOK;
use crate::{args::Guard, status::say};

/// The guardian of a process group. Dropping this dismisses it. If this process is killed, nothing is dropped, and the guardian ends the
/// group.
pub(super) struct Guardian(File);

impl Guardian {
    pub(super) fn of(group: Pid, kill_after: Duration) -> io::Result<Self> {
        let mut command = Command::new(own_program()?);
        command.arg0(Guard::NAME).arg(group.as_raw_nonzero().to_string());
        command.arg(format!("{}ms", kill_after.as_millis()));
        // The guardian is in its own group. Otherwise a signal to the group of this process would end it too.
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0).spawn()?;
        let pipe = process.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self(OwnedFd::into(pipe.into_owned_fd()?)))
    }
}

impl Drop for Guardian {
    fn drop(&mut self) {
        let _it_is_gone = self.0.write_all(b".");
    }
}

/// The path of this program. On Linux it works even after the file was replaced.
fn own_program() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}

/// What the second process does. It waits for a byte from the first process, or for the end of that process.
pub(crate) async fn guard(args: &Guard) -> u8 {
    let Some(group) = Pid::from_raw(args.group) else {
        return crate::status::USAGE;
    };
    if io::stdin().read(&mut [0]).is_ok_and(|read| read > 0) {
        return 0;
    }
    if kill_process_group(group, Signal::TERM).is_ok() {
        say("killed, so its command is stopped");
        let _it_may_be_paused = kill_process_group(group, Signal::CONT);
        let runtime = Runtime::tokio();
        let end = runtime.now() + args.kill_after;
        // Once the group is gone, its number may belong to another one.
        while test_kill_process_group(group).is_ok() {
            if runtime.now() >= end {
                let _nobody_is_left = kill_process_group(group, Signal::KILL);
                break;
            }
            runtime.sleep(LOOK).await;
        }
    }
    0
}
