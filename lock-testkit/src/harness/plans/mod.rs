//! Generates the fault plans that a search tries.

pub(super) mod from_baseline;
pub(super) mod list;
#[cfg(feature = "redis")]
pub(super) mod redis;
mod routine;
pub(super) mod second_faults;
mod targeted;
