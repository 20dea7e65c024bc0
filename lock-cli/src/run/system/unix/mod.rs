//! Process control on Unix: the process tree, signal forwarding, job control and the watchdog.

mod descriptor;
mod process_tree;
mod processes;
mod programs;
mod relays;
mod signals;
mod terminal;
mod watchdog;

pub(crate) use descriptor::Descriptor;
pub(in crate::run) use process_tree::ProcessTree;
pub(in crate::run) use programs::{check_program, check_shell_text};
pub(in crate::run) use signals::{ReceivedSignal, Signals};
pub(crate) use watchdog::run_watchdog;
