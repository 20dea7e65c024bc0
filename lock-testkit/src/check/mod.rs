//! Checkers that decide whether a history satisfies a specification.
//!
//! - [`lock`] checks leases for linearizability, including expiry, unknown outcomes and queues. It
//!   is exact, and takes near-linear time.
//! - [`linear`] checks any object that has a [`Model`](crate::model::Model).
//! - [`invariants`] checks the guarantees one at a time, to name the one that was violated.

pub mod invariants;
mod limits;
pub mod linear;
pub mod lock;
pub(crate) mod queue;

pub use limits::{LimitReached, Limits};
