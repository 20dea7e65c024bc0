//! The checkers for histories of leases.
//!
//! - [`lock`] checks for linearizability, including expiry, unknown outcomes and queues.
//! - [`invariants`] checks the guarantees one at a time, to name the one that was violated.

pub(crate) mod invariants;
mod limits;
pub(crate) mod lock;
mod policy;
pub(crate) mod queue;
mod slack;

pub use limits::{LimitReached, Limits};
pub use policy::Policy;
pub use slack::{Slack, Span};
