//! Finds the server that owns a key: a standalone one, the primary that Sentinels name, or a
//! Cluster's primary.
//!
//! [`Nodes`] is the entry point, and [`route`] sends an operation to its server. [`sentinel`]
//! follows Sentinels, and [`fan_out`] limits the wait for several servers. The other modules follow
//! a Cluster:
//!
//! - [`cluster`] has its state, including the map in [`slots`].
//! - [`queries`] fetches the nodes' [`report`]s, which list [`ranges`] of slots.
//! - [`discovery`] updates the map from a report, and [`search`] finds one after a failure.
//! - [`shard`] follows one primary, and [`majority_view`] has the other primaries confirm it.

mod cluster;
mod discovery;
mod fan_out;
mod majority_view;
mod nodes;
mod queries;
mod ranges;
mod report;
mod route;
mod search;
mod sentinel;
mod shard;
mod slots;

pub(crate) use nodes::Nodes;

/// The number of replicas to assume until it is reported. Recovery trusts a primary that has all
/// its replicas connected, and this number rules that out.
const UNKNOWN_REPLICAS: usize = usize::MAX;

/// Parses a response to `CLUSTER SLOTS` into a slot map, if it is valid.
#[cfg(feature = "__fuzzing")]
pub(crate) fn learn_slots(value: &redis::Value) {
    if let Some(ranges) = ranges::parse(value) {
        slots::SlotMap::default().learn(&ranges, leasehold::Timestamp::ORIGIN);
    }
}
