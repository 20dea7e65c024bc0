//! The state machine of one key: pure, synchronous and total.
//!
//! A [`State`] is all that is known of a key: its live leases, its queue, the ids that were given
//! up, and its last token. Each operation is a function of the state, the present instant and its
//! arguments. It returns its outcome, and the waiters that it granted the key. Nothing here reads a
//! clock, spawns, locks or draws a random number, so a test, a fuzzer or a model checker can drive
//! it directly.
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
//! A lease granted at `t` with ttl `d` is live in the half-open `[t, t + d)`. Every operation sees
//! the key as it is at `now`, so it ignores expired leases. An operation that *changes* the key
//! also removes them, and grants the key to the first waiters of the queue, up to one that does not
//! fit. An operation that changes nothing ([`inspect`](State::inspect), a try that is held, an
//! unknown id) grants the key to nobody. A waiter can also become the owner because time passes:
//! [`next_wake`](State::next_wake) returns the next such instant. Call [`tick`](State::tick) then.

mod acquire;
mod end;
mod grant;
mod handover;
mod inspect;
mod lease;
mod operation;
mod queue;
mod several;
mod tombstones;

use std::time::Duration;

use leasehold::{Contention, Error, ErrorKind, FencingToken, LeaseId, Timestamp, backend::Grant};

pub use operation::{Operation, Outcome};
pub use several::try_acquire_all;
pub use tombstones::Retention;

use self::{lease::Leases, queue::Queue, tombstones::Tombstones};

/// One key: its live leases, its queue, the ids given up, and its last token.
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
    /// The id that it waited under.
    pub id: LeaseId,
    /// The lease that it was granted.
    pub grant: Grant,
}

/// The state of a request that may have to wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Turn {
    /// It has the lease.
    Granted(Grant),
    /// It waits in the queue.
    Waiting,
    /// Its deadline has come: it holds nothing and waits no more.
    TimedOut(Contention),
}

/// Why a request is invalid, whether or not the key is free. An invalid request changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The id is in use on other terms (mode, limit, permits, keys), or it was released or given up
    /// before.
    IdReused,
    /// A live lease or a waiter has another finite limit.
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
                "the key is in use with another limit: use that one, or wait until nobody holds or awaits the key",
            ),
        };
        Self::new(kind, leasehold::Effect::None, message)
    }
}

impl State {
    /// A key that was never granted. `retention` says how long it remembers ids that were released
    /// or given up.
    #[must_use]
    pub fn new(retention: Retention) -> Self {
        Self { tombstones: Tombstones::new(retention), ..Self::default() }
    }

    /// The same key without its waiters, as after a failover to a replica: waiters are gone with
    /// their connections.
    #[must_use]
    pub fn without_waiters(&self) -> Self {
        Self { queue: Queue::default(), ..self.clone() }
    }

    /// The next instant at which a waiter may become the owner because time passes: call
    /// [`tick`](Self::tick) then. `None` while nobody waits.
    ///
    /// Each grant, extension or early end of a lease can change this instant, so ask again after
    /// every operation.
    #[must_use]
    pub fn next_wake(&self) -> Option<Timestamp> {
        let first = self.queue.first()?;
        // A first waiter that never leaves the queue blocks the others until its deadline has
        // passed, and no longer.
        let given_up = first.deadline + Duration::from_nanos(1);
        Some(self.leases.earliest_end().unwrap_or(Timestamp::ORIGIN).min(given_up))
    }

    /// The greatest token granted so far.
    #[must_use]
    pub const fn last_token(&self) -> Option<FencingToken> {
        self.last_token
    }

    /// Whether a key that is forgotten now and made again later would behave as this one: no lease
    /// is live, nobody waits, no id is remembered, and the clock alone makes every new token
    /// greater than the last one.
    #[must_use]
    pub fn is_forgettable(&self, now: Timestamp) -> bool {
        self.queue.is_empty() && self.forgettable_at() <= now
    }

    /// The first instant at which the key can be forgotten, if nothing happens to it until then and
    /// nobody waits.
    #[must_use]
    pub fn forgettable_at(&self) -> Timestamp {
        let leases = self.leases.latest_end().unwrap_or(Timestamp::ORIGIN);
        let tokens = self.last_token.map_or(Timestamp::ORIGIN, grant::outrun_at);
        leases.max(self.tombstones.end()).max(tokens)
    }
}
