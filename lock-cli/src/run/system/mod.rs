//! Processes and signals, for each operating system.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use unix::{Descriptor, run_watchdog};
#[cfg(unix)]
pub(super) use unix::{ProcessTree, ReceivedSignal, Signals, check_program, check_shell_text};
#[cfg(windows)]
pub(crate) use windows::Descriptor;
#[cfg(windows)]
pub(super) use windows::{ProcessTree, ReceivedSignal, Signals, check_program, check_shell_text};

/// The signal number of Ctrl-C, on every system.
pub(super) const SIGINT: i32 = 2;
