//! Lets a live lease leave more room for others.

use async_trait::async_trait;

use crate::{Downgrade, Error, LeaseId, LockBackend, LockKey, Result};

/// The [`DowngradeBackend`] of a wrapped backend, for the calls of its wrapper.
pub(crate) fn downgrader_of(inner: &impl LockBackend) -> Result<&dyn DowngradeBackend> {
    inner.downgrader().ok_or_else(|| Error::unsupported("the inner backend can't downgrade"))
}

/// Turns an exclusive lease into a read lock, or gives back some permits of a shared one, in one
/// step; reached by [`LockBackend::downgrader`](crate::LockBackend::downgrader).
#[async_trait]
pub trait DowngradeBackend: Send + Sync {
    /// Makes the live exclusive lease of `id` a read lock: [`Mode::READ`](crate::Mode::READ) with 1
    /// permit.
    ///
    /// The answer is [`Downgraded`](Downgrade::Downgraded) if the lease was live. Its token, its
    /// end, its age and its minimum hold stay, and nobody else has the key in between. Waiting
    /// readers at the head of the queue are granted at once. A waiting writer goes on waiting, and
    /// nobody overtakes it. If the lease is such a read lock already, the answer is `Downgraded`
    /// too, and nothing changes. So a call whose reply was lost can be repeated.
    ///
    /// Otherwise the answer is [`Lost`](Downgrade::Lost), and nothing changed: the lease is over,
    /// never existed, still waits in the queue, or was released under a minimum hold.
    ///
    /// From then on, a repeated [`try_acquire`](crate::LockBackend::try_acquire) with this id must
    /// ask for that read lock. With the mode that it had before, it is
    /// [`IdReused`](crate::ErrorKind::IdReused).
    ///
    /// # Errors
    /// [`IdReused`](crate::ErrorKind::IdReused) (effect none) if the lease of `id` is shared in
    /// another way, with a limit or more permits: it was never a writer; or the backend failed.
    async fn downgrade(&self, key: &LockKey, id: LeaseId) -> Result<Downgrade>;

    /// Lets the live shared lease of `id` keep `permits`, at least 1, and gives the others back.
    /// Waiters at the head of the queue for whom there is room now are granted at once. Its token,
    /// its end and its minimum hold stay.
    ///
    /// The answer is [`Downgraded`](Downgrade::Downgraded), also if the lease has only that many
    /// already, so that a call whose reply was lost can be repeated. [`Lost`](Downgrade::Lost), and
    /// a repeated `try_acquire`, are as for [`downgrade`](Self::downgrade).
    ///
    /// # Errors
    /// [`IdReused`](crate::ErrorKind::IdReused) (effect none) if the lease is exclusive, or has
    /// fewer permits; [`Unsupported`](crate::ErrorKind::Unsupported) unless the backend implements
    /// it; or the backend failed.
    async fn keep_permits(&self, key: &LockKey, id: LeaseId, permits: u32) -> Result<Downgrade> {
        let (_key, _id, _permits) = (key, id, permits);
        Err(Error::unsupported("this backend can't give back a part of the permits of a lease"))
    }
}
