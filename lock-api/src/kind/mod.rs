//! The kinds of locks. Each is a few lines over [`Locker`](crate::Locker), and uses its leases.
//!
//! [`semaphore`] and [`read_write`] are modes of a lease, [`several`] is several keys at once,
//! [`reentrant`] lets a scope take a key again that it holds, and [`election`] keeps one leader at
//! a time.

mod election;
mod read_write;
mod reentrant;
mod semaphore;
mod several;

pub use election::{Election, Leader, LeaderChanges, Leadership};
pub use reentrant::{InScope, ReentrantGuard, ReentrantScope};
pub use semaphore::Semaphore;
pub use several::{FirstLost, GuardSet, LeaseSet};
