//! Several operations in one round trip.

use async_trait::async_trait;

use crate::{Extension, LeaseId, LockKey, Result, Timestamp, Ttl};

/// One lease to extend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExtendRequest {
    /// The lease's key.
    pub key: LockKey,
    /// The lease's id.
    pub id: LeaseId,
    /// How long the lease must last from now, at the least.
    pub ttl: Ttl,
}

/// Several operations at once, reached by [`LockBackend::batch`](crate::LockBackend::batch).
#[async_trait]
pub trait BatchBackend: Send + Sync {
    /// Extends each lease as [`LockBackend::extend`](crate::LockBackend::extend) does, and answers
    /// in the same order. Each lease has its own answer: a failure, or a missing answer, does not
    /// affect the others. At `deadline`, on the clock of [`runtime`](crate::LockBackend::runtime),
    /// a backend that can answer in parts returns the answers that it has, and for each other lease
    /// an error with an unknown effect.
    async fn extend_many(
        &self,
        leases: &[ExtendRequest],
        deadline: Timestamp,
    ) -> Vec<Result<Extension>>;
}
