//! A pure, synchronous state machine for a single key.
//!
//! A [`State`] contains a key's live leases, wait queue, released ids and last fencing token. Each
//! operation takes the current time and returns its outcome, together with any waiters that were
//! granted the key. Nothing here uses a clock, a task, a mutex or randomness, so a test, fuzzer or
//! model checker can drive it directly.
//!
//! ```
//! use std::time::Duration;
//! use leasehold::{LeaseId, LockKey, Timestamp, Ttl, backend::{AcquireRequest, TryAcquire}};
//! use leasehold_memory::state::State;
//!
//! let mut state = State::default();
//! let ttl = Ttl::new(Duration::from_secs(1))?;
//! let by = |id| Ok::<_, leasehold::Error>(AcquireRequest::new(LockKey::new("report")?, LeaseId::from_bytes([id; 16]), ttl));
//!
//! let start = Timestamp::ORIGIN;
//! let (first, _) = state.try_acquire(start, &by(1)?);
//! assert!(matches!(first, Ok(TryAcquire::Granted(_))));
//! let (second, _) = state.try_acquire(start, &by(2)?);
//! assert!(matches!(second, Ok(TryAcquire::Held(_))));
//! let (later, _) = state.try_acquire(start + ttl.get(), &by(2)?);
//! assert!(matches!(later, Ok(TryAcquire::Granted(_))), "a lease is dead at its end");
//! # Ok::<(), leasehold::Error>(())
//! ```
//!
//! # Time
//! A lease granted at `t` with TTL `d` is live during the half-open interval `[t, t + d)`. A
//! longer minimum hold blocks the key beyond that. Every operation ignores leases that have ended
//! by `now`.
//!
//! An operation that *changes* the key also removes expired leases, and grants waiters in FIFO
//! order until one conflicts. An operation that changes nothing grants nothing. Examples are
//! [`inspect`](State::inspect), a failed attempt, and an operation on an unknown id.
//!
//! The passage of time alone can also unblock a waiter, so call [`tick`](State::tick) at the time
//! that [`next_wake`](State::next_wake) returns.

mod acquire;
mod end;
mod grant;
mod handover;
mod inspect;
mod lease;
mod leases;
mod multi_key;
mod operation;
mod queue;
mod shared_leases;
#[cfg(test)]
mod steps;
mod tombstones;

use std::time::Duration;

use leasehold::{
    Contention, Error, ErrorKind, FencingToken, LeaseId, Mode, Timestamp, backend::Grant,
};

pub use multi_key::try_acquire_all;
pub use operation::{Operation, Outcome};
pub use tombstones::Retention;

use self::{leases::Leases, queue::Queue, tombstones::Tombstones};

/// The state of one key: its live leases, wait queue, released ids and last fencing token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    leases: Leases,
    queue: Queue,
    tombstones: Tombstones,
    last_token: Option<FencingToken>,
}

/// A waiter that was granted the key, and must be woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WakeUp {
    /// The waiter's lease id.
    pub id: LeaseId,
    /// The lease that it was granted.
    pub grant: Grant,
}

/// The state of a request that may have to wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Turn {
    /// The lease was granted.
    Granted(Grant),
    /// The request is queued.
    Waiting,
    /// The deadline has passed. The request holds nothing and has left the queue.
    TimedOut(Contention),
}

/// The reason for rejecting a request, whether or not the key is free. A rejected request has no
/// effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The id was already released or cancelled, or is in use with a different mode, limit, number
    /// of permits or set of keys.
    IdReused,
    /// A live lease or a waiter uses a different semaphore limit.
    LimitMismatch,
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let (kind, message) = match refusal {
            Refusal::IdReused => (
                ErrorKind::IdReused,
                "the lease id was used before, on other terms or for a lease that is over",
            ),
            Refusal::LimitMismatch => (
                ErrorKind::LimitMismatch,
                "the key is in use with another limit: use the same limit, or wait until the key has \
                 no holders or waiters. Fixed and resizable semaphores can't share a key",
            ),
        };
        Self::new(kind, leasehold::Effect::None, message)
    }
}

impl State {
    /// Creates the state of an unused key, which remembers released and cancelled ids according to
    /// `retention`.
    #[must_use]
    pub fn new(retention: Retention) -> Self {
        Self { tombstones: Tombstones::new(retention), ..Self::default() }
    }

    /// Returns a copy without the waiters, as after a failover that closed their connections.
    #[must_use]
    pub fn without_waiters(&self) -> Self {
        Self { queue: Queue::default(), ..self.clone() }
    }

    /// Returns when to call [`tick`](Self::tick) next, or `None` if there are no waiters.
    ///
    /// Granting, extending or releasing a lease can change this time, so query it after every
    /// operation.
    #[must_use]
    pub fn next_wake(&self) -> Option<Timestamp> {
        let lease_end = self.next_lease_end()?;
        Some(self.next_in_line().map_or(lease_end, |(_, unblocked)| lease_end.min(unblocked)))
    }

    /// When the next lease ends, or `None` if there are no waiters.
    pub(crate) fn next_lease_end(&self) -> Option<Timestamp> {
        // At the origin, the leases that have expired since the last tick still count.
        let origin = Timestamp::ORIGIN;
        (!self.queue.is_empty()).then(|| self.leases.next_end(origin).unwrap_or(origin))
    }

    /// The first waiter that fits beside the leases, and when the head of the queue stops blocking
    /// it: that waiter's deadline passes even if its task never runs again.
    pub(crate) fn next_in_line(&self) -> Option<(LeaseId, Timestamp)> {
        let fits = |permits| self.leases.admits(Timestamp::ORIGIN, Mode::READ, permits);
        let fitting = self.queue.first_fitting(fits)?;
        Some((fitting.claim.id, self.queue.first()?.deadline + Duration::from_nanos(1)))
    }

    /// The greatest token granted so far.
    #[must_use]
    pub const fn last_token(&self) -> Option<FencingToken> {
        self.last_token
    }

    /// Returns whether this state can be discarded without affecting later operations.
    ///
    /// That requires that it has no live leases, waiters or remembered ids, and that the clock
    /// alone makes the next token greater than the last one.
    #[must_use]
    pub fn is_forgettable(&self, now: Timestamp) -> bool {
        self.queue.is_empty() && self.forgettable_at() <= now
    }

    /// Returns the earliest time at which this state can be discarded, assuming no waiters and no
    /// further operations.
    #[must_use]
    pub fn forgettable_at(&self) -> Timestamp {
        let leases = self.leases.latest_end().unwrap_or(Timestamp::ORIGIN);
        let tokens = self.last_token.map_or(Timestamp::ORIGIN, grant::clock_passes_at);
        leases.max(self.tombstones.end()).max(tokens)
    }
}
