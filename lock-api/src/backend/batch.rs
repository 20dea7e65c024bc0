//! Several operations in one round trip.

use async_trait::async_trait;

use crate::{Extension, LeaseId, LockKey, Result, Timestamp, Ttl};

/// A request to extend one lease in a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExtendRequest {
    /// The lease's key.
    pub key: LockKey,
    /// The lease's ID.
    pub id: LeaseId,
    /// The minimum time that the lease must last from now.
    pub ttl: Ttl,
}

/// Batched operations, available through [`LockBackend::batch`](crate::LockBackend::batch).
#[async_trait]
pub trait BatchBackend: Send + Sync {
    /// Extends each lease like [`LockBackend::extend`](crate::LockBackend::extend), and returns the
    /// results in the same order.
    ///
    /// The results are independent: an error or missing response for one lease does not affect the
    /// others.
    ///
    /// `deadline` is measured on the clock of the backend's
    /// [`runtime`](crate::LockBackend::runtime). When it passes, a backend that supports partial
    /// results returns those it has, and an error with an unknown effect for each remaining lease.
    async fn extend_many(
        &self,
        leases: &[ExtendRequest],
        deadline: Timestamp,
    ) -> Vec<Result<Extension>>;
}
