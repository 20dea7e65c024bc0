//! The roll call: after a restart or a failover, processes tell the server again which leases they hold, before it grants new locks.
//!
//! A server lists the processes that may hold leases, and until when. A restart or a failover begins a new epoch of the server, with a
//! quarantine in which it waits for the listed processes.
//!
//! [`Process`] has the leases of this process on all servers. [`RollCall`] is its roll call at one server.

mod coming;
mod holding;
mod idle;
mod leases;
mod log;
mod memory;
mod opening;
mod process;
mod restating;
mod roll;

pub(crate) use leases::Waiting;
pub(crate) use process::Process;
pub(crate) use roll::{RollCall, SHORT_QUARANTINE};
