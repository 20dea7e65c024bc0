//! The descriptor that the command inherits, as it would inherit the locked file of `flock`.
//!
//! A shell passes it on to its background steps. Programs that start a helper or a service usually
//! close it, and so declare that the new process is no part of the locked work.

use std::{
    io::{self, PipeReader, Read as _},
    os::fd::OwnedFd,
    path::PathBuf,
};

use rustix::{
    fs::fstat,
    io::{FdFlags, fcntl_dupfd_cloexec, fcntl_setfd, ioctl_fionbio},
};

use super::processes::Process;

/// A script that redirects this number would close the descriptor by accident. Scripts use 3 to 9,
/// and some continue with 10 or 11. But Node.js keeps only numbers up to 16 from its children.
const LOWEST_NUMBER: i32 = 13;

/// The write end of a pipe, before the command has inherited it.
pub(crate) struct Descriptor {
    writer: OwnedFd,
    copies: Copies,
}

impl Descriptor {
    /// Call this before other files are opened, while a low number is still free.
    pub(crate) fn open() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        ioctl_fionbio(&reader, true)?;

        let link = format!("pipe:[{}]", fstat(&reader)?.st_ino).into();
        let writer = fcntl_dupfd_cloexec(writer, LOWEST_NUMBER)?;
        Ok(Self { writer, copies: Copies { reader, link } })
    }

    /// Lets the next process that is started inherit the descriptor.
    pub(super) fn make_inheritable(&self) -> io::Result<()> {
        Ok(fcntl_setfd(&self.writer, FdFlags::empty())?)
    }

    /// Closes the descriptor in this process, which leaves the copies that the command has.
    pub(super) fn close(self) -> Copies {
        self.copies
    }
}

/// The inherited copies of a [`Descriptor`].
pub(super) struct Copies {
    reader: PipeReader,
    /// How Linux shows the pipe among the open files of a process.
    link: PathBuf,
}

impl Copies {
    /// Whether no process has a copy, which is when `flock` frees its lock. The end of the pipe
    /// shows this on every Unix, and for the processes of every user.
    pub(super) fn are_all_closed(&self) -> bool {
        matches!((&self.reader).read(&mut [0; 512]), Ok(0))
    }

    /// Whether this process has a copy, or its open files are unknown.
    pub(super) fn may_be_open_in(&self, process: &Process) -> bool {
        process.open_files().is_none_or(|files| files.contains(&self.link))
    }
}
