//! Process groups, signals that are passed on, and a guardian in case this process is killed.

mod guardian;
mod job;
mod signals;

pub(crate) use guardian::guard;
pub(in crate::run) use job::Job;
pub(in crate::run) use signals::Signals;
