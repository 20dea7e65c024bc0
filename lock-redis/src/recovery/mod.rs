//! Recovery: after a restart or a failover, processes reclaim their leases before the server
//! grants new locks.
//!
//! A server lists the processes that may hold leases, each with a manifest of what it holds. A
//! restart or a failover begins a new epoch of the server, with a quarantine in which it waits for
//! the listed processes. For one that stays absent, the others reclaim what its manifest names.
//!
//! [`Process`] has the leases of this process on all servers. [`Registration`] is its registration
//! at one server. `docs/invariants.md` says why this keeps two from holding one key, and
//! `ARCHITECTURE.md` follows a restart through these files.

mod absent;
mod answered_releases;
mod copies;
mod copying;
mod coverage;
mod epochs;
mod heartbeat;
mod held;
mod idle;
mod leases;
mod log;
mod manifest;
mod manifest_writer;
mod memory;
mod opening;
mod operations;
mod pieces;
mod process;
mod reclaim;
mod registration;
mod releases;
mod replicas;
mod revoked;
mod trust;
mod unreclaimed;
mod upkeep;

pub(crate) use process::Process;
pub(crate) use registration::{Registration, SHORT_QUARANTINE};
pub(crate) use releases::{Ending, Releasing};
pub(crate) use trust::{Confirmation, Majority, Setup};
pub(crate) use upkeep::Upkeep;
