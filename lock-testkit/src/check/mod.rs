//! Checkers: whether a history is one that the model allows.
//!
//! - [`lock`]: the lock checker, exact and near-linear, with expiry, unknown outcomes and queues.
//! - [`linear`]: the general linearizability checker over a [`Model`](crate::model::Model).
//! - [`invariants`]: the guarantees one by one, for diagnosis.

pub mod invariants;
mod limits;
pub mod linear;
pub mod lock;
pub(crate) mod places;

pub use limits::{LimitReached, Limits};

#[cfg(feature = "harness")]
#[doc(hidden)]
#[deprecated = "moved to `selftest`"]
pub use crate::selftest::{brute, differential};

// Not a type alias, through which variants could not be imported.
#[deprecated(note = "renamed to `LimitReached`")]
pub use limits::LimitReached as Reached;
