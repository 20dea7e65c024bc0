//! What tests the testkit itself. Tests of a service or a backend need none of it.
//!
//! - `broken`: backends and holders of leases with one bug each, which prove that the checks find
//!   bugs.
//! - [`brute`]: tries every order of the operations and every instant, for small histories.
//! - [`differential`]: compares the verdicts of the checkers with those of brute force.
//! - [`read_kv`]: reads recorded histories of a key-value store, to try the general checker on
//!   them.

#[cfg(feature = "harness")]
pub mod broken;
pub mod brute;
pub mod differential;
mod kv_file;

pub use kv_file::{KvFileError, read_kv};
