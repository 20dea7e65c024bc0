//! The backend interface for quorum nodes.

use async_trait::async_trait;

use crate::{FencingToken, LeaseId, LockKey, Result, backend::Raise};

/// Support for acting as a [quorum](crate::wrap::QuorumBackend) node, available through
/// [`LockBackend::voter`](crate::LockBackend::voter).
///
/// Each node issues its own token. The greatest becomes the lease's token and is written back to
/// the nodes, so every later majority includes a node that issues only greater tokens.
#[async_trait]
pub trait VotingBackend: Send + Sync {
    /// Raises the token of the live exclusive lease `id` to at least `token`.
    ///
    /// Returns [`Raised`](Raise::Raised) if the lease was live, and all later tokens for the key
    /// will be greater. The lease keeps its expiry, age and minimum hold. A token that is already
    /// greater stays unchanged, so the call can be retried after a lost response.
    ///
    /// Returns [`Lost`](Raise::Lost) and changes nothing if the lease has ended, never existed, is
    /// shared, or remains only for its minimum hold.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if the token is too large for the backend to
    /// store, or another error if the backend fails.
    async fn raise(&self, key: &LockKey, id: LeaseId, token: FencingToken) -> Result<Raise>;
}
