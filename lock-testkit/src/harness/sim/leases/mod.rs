//! Tracks the leases of a run, and checks them for invalid claims, leaks and deadlocks.
//!
//! [`ledger`] holds the records, [`server`] keeps them in step with the server's responses, and the
//! other modules implement the checks.

mod claims;
pub(super) mod leaks;
pub(super) mod ledger;
mod server;
pub(super) mod waits;
