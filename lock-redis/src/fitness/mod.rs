//! Decides from a server's `INFO` and configuration whether it is safe for locks. Does no I/O.
//!
//! [`checks`] lists the checks. Each turns the [`facts`] about a server into a [`Finding`].

mod checks;
mod clocks;
mod eviction;
mod facts;
mod finding;
mod lost_data;
mod network;
mod replicas;
mod shards;

pub(crate) use checks::{at_connect, check_info, check_settings};
pub(crate) use clocks::cluster_clocks;
pub(crate) use facts::{ClockOffset, Facts, Knocks};
pub(crate) use finding::Severity;
pub use finding::{Check, Finding, Preflight};
pub(crate) use lost_data::stored_epoch_id;
pub(crate) use shards::{sharding, sharding_error};
