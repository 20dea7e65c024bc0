//! What an implementation must provide to run vectors.

use std::time::Duration;

use async_trait::async_trait;
use leasehold::{
    Capability, ContentionReason, ErrorKind, FencingToken, KeyState, LeaseId, LockKey, Ttl,
    backend::AcquireRequest,
};

/// An implementation of the sequential specification, in its empty state.
///
/// All instants are durations since the vector began, and never go back.
#[async_trait]
pub trait Machine: Send {
    /// Whether the implementation has this capability. Vectors that need a capability which it
    /// lacks are left out.
    fn can(&self, capability: Capability) -> bool;

    /// Lets time pass until `at`, then does `operation`. Returns its outcome, and what happened to
    /// waiters since the last operation.
    async fn apply(&mut self, at: Duration, operation: &Operation) -> Answer;

    /// Reads the state of the key, and changes nothing. `at` is never later than that of the last
    /// operation.
    async fn inspect(&mut self, at: Duration, key: &LockKey) -> KeyState;

    /// Waits a moment, and returns what happened to waiters since the last answer. `None` if
    /// waiting longer is useless.
    ///
    /// Only a machine whose waiters may be granted after [`apply`](Self::apply) has returned needs
    /// this. By default, nothing happens later.
    async fn later(&mut self) -> Option<Vec<Event>> {
        None
    }

    /// Whether a lease ends at `ends`, given the time `remaining` that the last
    /// [`inspect`](Self::inspect) showed at `at`.
    ///
    /// Only a machine that can't keep the vector's instants needs this. By default, the end must
    /// match exactly.
    fn ends(&self, at: Duration, remaining: Duration, ends: Duration) -> bool {
        at + remaining == ends
    }
}

/// One operation of a vector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Tries once.
    TryAcquire(AcquireRequest),
    /// Waits until it is granted or the deadline comes.
    Acquire {
        /// What is asked for.
        request: AcquireRequest,
        /// When the wait ends.
        deadline: Duration,
    },
    /// Extends a lease.
    Extend {
        /// The lease's key.
        key: LockKey,
        /// The lease's id.
        id: LeaseId,
        /// How long the lease lives at least, from this operation on.
        ttl: Ttl,
    },
    /// Makes an exclusive lease a read lock.
    Downgrade {
        /// The lease's key.
        key: LockKey,
        /// The lease's id.
        id: LeaseId,
    },
    /// Releases a lease.
    Release {
        /// The lease's key.
        key: LockKey,
        /// The lease's id.
        id: LeaseId,
    },
    /// Removes every lease of a key.
    Revoke {
        /// The key.
        key: LockKey,
    },
    /// Removes one lease from a key, or its minimum hold.
    RevokeLease {
        /// The key.
        key: LockKey,
        /// A token that the machine has granted, or one that is greater than all of those.
        token: FencingToken,
    },
    /// A waiter gives up: its future is dropped.
    Cancel {
        /// The key it waits for.
        key: LockKey,
        /// Its id.
        id: LeaseId,
    },
    /// No call is made, but time has passed, and every waiter has asked again.
    Tick,
}

/// What came of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Granted at once, with this token.
    Granted(FencingToken),
    /// Not granted.
    Held(ContentionReason),
    /// The request waits in the queue.
    Queued,
    /// Not granted, and the request does not wait, because its deadline has passed.
    TimedOut,
    /// Extended.
    Extended,
    /// The exclusive lease is a read lock now.
    Downgraded,
    /// Nothing to extend or to downgrade.
    Lost,
    /// Released.
    Released,
    /// Nothing to release.
    NotHeld,
    /// This many leases were removed.
    Revoked(usize),
    /// A tick or a cancellation, which have no outcome.
    Nothing,
    /// An error of this kind, without effect.
    Refused(ErrorKind),
}

/// What happened to a waiter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// It was granted.
    Granted {
        /// The waiter's id.
        id: LeaseId,
        /// Its fencing token.
        token: FencingToken,
    },
    /// Its deadline came.
    TimedOut {
        /// The waiter's id.
        id: LeaseId,
    },
}

/// An outcome, and what happened to waiters, in the order of the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// What came of the operation.
    pub outcome: Outcome,
    /// What happened to waiters since the last operation, and by this one.
    pub events: Vec<Event>,
}

impl From<Outcome> for Answer {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, events: Vec::new() }
    }
}
