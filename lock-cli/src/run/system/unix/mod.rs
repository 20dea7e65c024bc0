//! The command's processes, signals that are passed on, and a guardian in case this process is
//! killed or stands still.

mod guardian;
mod process_tree;
mod processes;
mod programs;
mod signals;
mod terminal;

pub(crate) use guardian::guard;
pub(in crate::run) use process_tree::ProcessTree;
pub(in crate::run) use programs::{check_program, check_shell_text};
pub(in crate::run) use signals::{Received, Signals};
