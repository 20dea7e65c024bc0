//! The sequential specification of leases, as a pure state machine.
//!
//! [`LockModel::step`] decides whether a call can have an outcome in a given state and at a given
//! time, and returns the states that can follow. It reads no clock and shares no code with any
//! backend.
//!
//! An expiry is stored as an interval. On a virtual clock (`Slack::EXACT`) that is a single
//! instant. For a real server it is as wide as the `Slack` allows, and each observation narrows
//! it.
//!
//! On a real server, a grant to a waiter may be an *offer*: a lease that can expire after as little
//! as a second, unless the waiter accepts it. The waiter does so before its call returns.
//!
//! The queue is not part of the state, because a history shows only some of the waiters. What it
//! shows is passed as a [`QueueView`].

mod expiry;
mod observe;
mod state;
mod step;

pub use state::{LiveLease, LockState};
pub use step::{LockModel, QueueView, StepEffect};
