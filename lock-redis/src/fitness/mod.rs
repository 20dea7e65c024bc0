//! Decides from a server's `INFO` and configuration whether it is safe for locks. Does no I/O.

mod facts;
mod finding;
mod judge;
mod lost_data;
mod network;
mod shards;

pub(crate) use facts::{Facts, Offset};
pub use finding::{Check, Finding, Preflight, Severity};
pub(crate) use judge::{at_connect, by_info, by_settings, cluster_clocks, stored_epoch_id};
pub(crate) use shards::{sharding, sharding_error};
