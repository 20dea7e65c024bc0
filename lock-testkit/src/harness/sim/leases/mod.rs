//! Tracks the leases of a run, and checks them for invalid claims, leaks and deadlocks.
//!
//! [`ledger`] holds the records, [`server`] keeps them in step with the server's responses, and
//! [`reliance`] with what the clients know. The other modules implement the checks.

mod claims;
pub(super) mod leaks;
pub(super) mod ledger;
pub(super) mod reliance;
mod server;
pub(super) mod waits;
