//! The simulator: the same run every time, faults that do what they say, no alarm on what is
//! correct.

mod backends;
mod beliefs;
pub(crate) mod bodies;
mod determinism;
mod facades;
mod faults;
mod plans;
mod shrinking;
mod survives;
mod tokio_code;
mod waits;
