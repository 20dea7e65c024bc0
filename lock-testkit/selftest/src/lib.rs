//! What tests the testkit itself. Tests of a service or a backend need none of it.
//!
//! - `broken`: backends and holders of leases with one bug each, which prove that the checks find
//!   bugs. `programs` and `plans` search for the input that shows such a bug.
//! - [`lease_model`]: the specification of leases. [`brute`] runs it for every order of the
//!   operations and every instant of a small history.
//! - [`differential`]: compares the verdicts of the checkers with those of brute force.
//! - [`models`] and [`read_kv`]: small objects and recorded histories, to try the general checker
//!   on.

#[cfg(feature = "harness")]
pub mod broken;
pub mod brute;
#[cfg(feature = "harness")]
#[allow(dead_code, reason = "the testkit uses the rest")]
#[path = "../../src/call.rs"]
mod call;
pub mod differential;
mod kv_file;
pub mod lease_model;
pub mod models;
#[cfg(feature = "harness")]
pub mod plans;
#[cfg(feature = "harness")]
pub mod programs;

pub use kv_file::{KvFileError, read_kv};
