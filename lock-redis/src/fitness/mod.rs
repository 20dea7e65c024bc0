//! Decides from a server's `INFO` and configuration whether it is safe for locks. Does no I/O.

mod checks;
mod facts;
mod finding;
mod lost_data;
mod network;
mod shards;

pub(crate) use checks::{at_connect, check_info, check_settings, cluster_clocks, stored_epoch_id};
pub(crate) use facts::{Facts, Offset};
pub(crate) use finding::Severity;
pub use finding::{Check, Finding, Preflight};
pub(crate) use shards::{sharding, sharding_error};
