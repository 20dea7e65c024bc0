//! The kinds of locks. Each is built on the leases of a [`Locker`](crate::Locker).
//!
//! [`semaphore`] and [`read_write`] are modes of a lease, [`several`] is several keys at once,
//! [`reentrant`] lets a scope take a key again that it holds, [`election`] keeps one leader at a
//! time, and a [`job`] runs once in each period.

mod election;
mod job;
mod read_write;
mod reentrant;
mod semaphore;
mod several;

pub use election::{Election, Leader, LeaderChanges, Leadership};
pub use job::{Job, JobOutcome, MARK_LABEL, describe_job_label, is_for_job_mark};
pub(crate) use job::{JobNames, is_job_mark};
pub use reentrant::{InScope, ReentrantGuard, ReentrantScope};
pub use semaphore::Semaphore;
pub use several::{FirstLost, GuardSet, LeaseSet};
