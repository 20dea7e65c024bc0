//! Processes and signals, for each operating system.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use unix::guard;
#[cfg(unix)]
pub(super) use unix::{ProcessTree, Received, Signals, check_program, check_shell_text};
#[cfg(windows)]
pub(super) use windows::{ProcessTree, Received, Signals, check_program, check_shell_text};
