//! The roll call: after a restart or a failover, processes restate their leases before the server
//! grants new locks.
//!
//! A server lists the processes that may hold leases, each with a note of what it holds. A restart
//! or a failover begins a new epoch of the server, with a quarantine in which it waits for the
//! listed processes. For one that stays absent, the others restate what its note names.
//!
//! [`Process`] has the leases of this process on all servers. [`RollCall`] is its roll call at one
//! server.

mod absent;
mod answered;
mod call;
mod coming;
mod copies;
mod copying;
mod cover;
mod held;
mod holding;
mod idle;
mod leases;
mod log;
mod memory;
mod news;
mod note;
mod notebook;
mod opening;
mod pieces;
mod process;
mod releases;
mod replicas;
mod restating;
mod revoked;
mod roll;
mod trust;
mod upkeep;

pub(crate) use process::Process;
pub(crate) use releases::{Ending, Releasing};
pub(crate) use roll::{RollCall, SHORT_QUARANTINE};
pub(crate) use trust::{Majority, Setup, Vouch};
pub(crate) use upkeep::Upkeep;
