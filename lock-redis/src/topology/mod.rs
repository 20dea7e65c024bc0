//! Finds the server that owns a key: a standalone one, the primary that Sentinels name, or a
//! Cluster's primary.
//!
//! [`Nodes`] is the entry point, and [`route`] sends an operation to its server. [`sentinel`]
//! follows Sentinels. The other modules follow a Cluster: [`cluster`] has its state, [`discovery`]
//! updates the map in [`slots`] from the nodes' [`report`]s, [`asking`] fetches those, and
//! [`shard`] confirms a primary.

mod asking;
mod cluster;
mod discovery;
mod fan_out;
mod nodes;
mod report;
mod route;
mod sentinel;
mod shard;
mod slots;

pub(crate) use nodes::Nodes;

/// Parses a response to `CLUSTER SLOTS` into a slot map, if it is valid.
#[cfg(feature = "__fuzzing")]
pub(crate) fn learn_slots(value: &redis::Value) {
    if let Some(ranges) = slots::read(value) {
        slots::SlotMap::default().learn(&ranges, leasehold::Timestamp::ORIGIN);
    }
}
