//! Which server has a key: a single one, the primary that Sentinels name, or one of a Cluster's.

mod asking;
mod cluster;
mod discovery;
mod nodes;
mod report;
mod round;
mod route;
mod sentinel;
mod shard;
mod slots;

pub(crate) use nodes::Nodes;

/// Reads a response to `CLUSTER SLOTS` into a slot map, if it makes sense.
#[cfg(feature = "__fuzzing")]
pub(crate) fn learn_slots(answer: &redis::Value) {
    if let Some(ranges) = slots::read(answer) {
        slots::Map::default().learn(&ranges, leasehold::Timestamp::ORIGIN);
    }
}
