//! Every operation as a value, for tests and tools that drive the state machine from data.

use leasehold::{
    Downgrade, Extension, FencingToken, KeyState, LeaseId, Release, Revoked, Timestamp, Ttl,
    backend::{AcquireRequest, TryAcquire},
};

use super::{Refusal, State, Turn, WakeUp};

/// An operation on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// [`State::try_acquire`].
    TryAcquire(AcquireRequest),
    /// [`State::acquire`].
    Acquire {
        /// The request, including its lease id.
        request: AcquireRequest,
        /// When the request times out.
        deadline: Timestamp,
    },
    /// [`State::extend`].
    Extend {
        /// The id of the lease.
        id: LeaseId,
        /// The minimum remaining lifetime after the extension.
        ttl: Ttl,
    },
    /// [`State::downgrade`].
    Downgrade {
        /// The id of the lease.
        id: LeaseId,
    },
    /// [`State::release`].
    Release {
        /// The id of the lease.
        id: LeaseId,
    },
    /// [`State::leave`].
    Leave {
        /// The id of the acquisition to cancel.
        id: LeaseId,
    },
    /// [`State::revoke`].
    Revoke,
    /// [`State::revoke_lease`].
    RevokeLease {
        /// The token of the lease.
        token: FencingToken,
    },
    /// [`State::tick`].
    Tick,
    /// [`State::inspect`].
    Inspect,
}

/// What an [`Operation`] returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The result of [`Operation::TryAcquire`].
    TryAcquire(Result<TryAcquire, Refusal>),
    /// The result of [`Operation::Acquire`].
    Acquire(Result<Turn, Refusal>),
    /// The result of [`Operation::Extend`].
    Extend(Extension),
    /// The result of [`Operation::Downgrade`].
    Downgrade(Result<Downgrade, Refusal>),
    /// The result of [`Operation::Release`].
    Release(Release),
    /// Returned by [`Operation::Leave`] and [`Operation::Tick`], which have no result.
    Done,
    /// The result of [`Operation::Revoke`] and [`Operation::RevokeLease`].
    Revoke(Revoked),
    /// The result of [`Operation::Inspect`].
    Inspect(KeyState),
}

impl State {
    /// Applies an operation, and returns its outcome and the waiters that were granted the key.
    pub fn apply(&mut self, now: Timestamp, operation: &Operation) -> (Outcome, Vec<WakeUp>) {
        match operation {
            Operation::TryAcquire(request) => {
                let (outcome, granted) = self.try_acquire(now, request);
                (Outcome::TryAcquire(outcome), granted)
            }
            Operation::Acquire { request, deadline } => {
                let (outcome, granted) = self.acquire(now, request, *deadline);
                (Outcome::Acquire(outcome), granted)
            }
            Operation::Extend { id, ttl } => {
                let (outcome, granted) = self.extend(now, *id, *ttl);
                (Outcome::Extend(outcome), granted)
            }
            Operation::Downgrade { id } => {
                let (outcome, granted) = self.downgrade(now, *id);
                (Outcome::Downgrade(outcome), granted)
            }
            Operation::Release { id } => {
                let (outcome, granted) = self.release(now, *id);
                (Outcome::Release(outcome), granted)
            }
            Operation::Leave { id } => (Outcome::Done, self.leave(now, *id)),
            Operation::Revoke => {
                let (revoked, granted) = self.revoke(now);
                let outcome = Revoked { leases: revoked.len() };
                (Outcome::Revoke(outcome), granted)
            }
            Operation::RevokeLease { token } => {
                let (revoked, granted) = self.revoke_lease(now, *token);
                let outcome = Revoked { leases: usize::from(revoked.is_some()) };
                (Outcome::Revoke(outcome), granted)
            }
            Operation::Tick => (Outcome::Done, self.tick(now)),
            Operation::Inspect => (Outcome::Inspect(self.inspect(now)), Vec::new()),
        }
    }
}
