//! The simulator: the same run every time, faults that do what they say, no alarm on what is
//! correct.

mod backends;
mod correct_clients;
mod determinism;
mod facades;
mod faults;
mod plans;
mod shrinking;
mod tokio_code;
mod validity;
mod waits;
pub(crate) mod workloads;
