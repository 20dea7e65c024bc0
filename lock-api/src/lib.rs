#![doc = include_str!("../README.md")]
//!
//! # Where to look
//!
//! | You want | Look at |
//! |---|---|
//! | to take a lock | [`Locker`] |
//! | to lock a function | `#[with_lock]` (feature `macros`) |
//! | to see what goes on: metrics, traces | [`observe`] |
//! | a resource that refuses stale holders | [`fenced`] |
//! | to write a backend | [`LockBackend`], [`poll_acquire`] |
//! | to know what can go wrong | [`Error`], [`ErrorKind`], [`Effect`] |
//! | tests without waiting | `leasehold_memory::MemoryBackend::manual`, on a [`VirtualClock`] |

#[cfg(feature = "macros")]
#[doc(hidden)]
pub mod __private;
mod backend;
mod config;
mod error;
pub mod fenced;
mod kind;
mod lease;
mod locker;
pub mod observe;
mod outcome;
mod request;
pub mod runtime;
pub mod setting;
mod summary;
mod time;
mod value;
pub mod wrap;

pub use async_trait::async_trait;

pub use backend::{
    AdminBackend, Backoff, BackoffDelays, BatchBackend, Capabilities, Capability, Connecting,
    Cursor, DowngradeBackend, ExtendRequest, HandoverBackend, HealthReport, KeyPage, Line, Lines,
    ListRequest, ListedKey, LockBackend, ResumeRequest, RevocationListener, RevocationListeners,
    ServerClock, Standing, VotingBackend, poll_acquire, poll_acquire_with, poll_acquire_woken,
};
pub use config::{Config, ConfigBuilder};
pub use error::{Effect, Error, ErrorKind, Result};
pub use kind::{
    Election, FirstLost, GuardSet, InScope, Leader, LeaderChanges, Leadership, LeaseSet,
    ReentrantGuard, ReentrantScope, Semaphore,
};
pub use lease::{Expiring, Loss, Lost};
#[cfg(feature = "macros")]
pub use leasehold_macros::with_lock;
pub use locker::{Guard, Lease, LockRequest, Locker, ShutdownReport};
pub use outcome::{
    Acquire, Contention, ContentionReason, Downgrade, Extension, Grant, Held, KeyState, LeaseInfo,
    Raise, Release, Resume, Revoked, TryAcquire, WaiterInfo,
};
pub use request::AcquireRequest;
pub use runtime::Runtime;
pub use summary::KeySummary;
pub use time::{Clock, DriftAllowance, Sleep, Timestamp, VirtualClock, sleep, timeout_at};
pub use value::{FencingToken, Handover, Holder, IntoLockKey, LeaseId, Limit, LockKey, Mode, Ttl};

// Not a type alias, through which variants could not be imported.
#[deprecated(note = "renamed to `ContentionReason`")]
pub use outcome::ContentionReason as HeldReason;

/// The examples of `#[with_lock]` run.
#[cfg(all(doctest, feature = "macros"))]
#[doc = include_str!("../macros/src/with_lock.md")]
struct WithLock;
