//! Generates the fault plans that a search tries.

pub(super) mod from_baseline;
#[cfg(feature = "redis")]
pub(super) mod redis;
pub(super) mod routine;
pub(super) mod second_faults;
pub(super) mod targeted;
