//! Waiting in a key's queue.

mod anchor;
mod listener;
mod push;
mod subscriptions;
mod waiter;
mod waiters;
mod waiting;

#[cfg(feature = "__fuzzing")]
pub(crate) use push::Push;
pub(crate) use subscriptions::Queue;
