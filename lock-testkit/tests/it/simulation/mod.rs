//! Tests the simulator: determinism, the effect of faults, and absence of false positives.

mod backends;
mod correct_clients;
mod determinism;
mod facades;
mod faults;
mod halted_server;
mod plans;
mod revived_leases;
mod shrinking;
mod tokio_code;
mod validity;
mod waits;
pub(crate) mod workloads;
