//! The backend interface for downgrading write locks and releasing some permits.

use async_trait::async_trait;

use crate::{Downgrade, Error, LeaseId, LockBackend, LockKey, Result};

/// The [`DowngradeBackend`] of a wrapped backend, for the calls of its wrapper.
pub(crate) fn downgrader_of(inner: &impl LockBackend) -> Result<&dyn DowngradeBackend> {
    inner.downgrader().ok_or_else(|| Error::unsupported("the inner backend can't downgrade"))
}

/// Atomic downgrades, available through [`LockBackend::downgrader`].
///
/// A downgrade turns an exclusive lease into a read lock, or releases some permits of a shared
/// lease.
#[async_trait]
pub trait DowngradeBackend: Send + Sync {
    /// Converts the live exclusive lease `id` to a read lock ([`Mode::READ`](crate::Mode::READ)
    /// with one permit).
    ///
    /// Returns [`Downgraded`](Downgrade::Downgraded) if the lease was live. It keeps its token,
    /// expiry, age and minimum hold, and no one else can acquire the key in between. Readers at the
    /// head of the queue are granted the key immediately. A waiting writer keeps waiting, and is
    /// not overtaken.
    ///
    /// The call is idempotent: if the lease is already such a read lock, it returns `Downgraded`
    /// and changes nothing. It can therefore be retried after a lost response.
    ///
    /// Returns [`Lost`](Downgrade::Lost) and changes nothing if the lease has ended, never existed,
    /// is still queued, or remains only for its minimum hold.
    ///
    /// After a downgrade, a retried [`try_acquire`](LockBackend::try_acquire) with this ID must
    /// request the read lock. Requesting the original mode fails with
    /// [`IdReused`](crate::ErrorKind::IdReused).
    ///
    /// # Errors
    ///
    /// Returns [`IdReused`](crate::ErrorKind::IdReused), with no effect, if the lease is shared
    /// with a limit or with several permits, and so was never a write lock. Returns another error
    /// if the backend fails.
    async fn downgrade(&self, key: &LockKey, id: LeaseId) -> Result<Downgrade>;

    /// Reduces the live shared lease `id` to `permits` (at least 1), and releases the rest.
    ///
    /// The lease keeps its token, expiry and minimum hold. Waiters at the head of the queue that
    /// now fit are granted the key immediately.
    ///
    /// Returns [`Downgraded`](Downgrade::Downgraded) even if the lease already has that many
    /// permits, so the call can be retried after a lost response. [`Lost`](Downgrade::Lost) and a
    /// retried `try_acquire` work as described for [`downgrade`](Self::downgrade).
    ///
    /// # Errors
    ///
    /// - [`IdReused`](crate::ErrorKind::IdReused), with no effect, if the lease is exclusive or has
    ///   fewer permits.
    /// - [`Unsupported`](crate::ErrorKind::Unsupported) from the default implementation.
    /// - Another error if the backend fails.
    async fn keep_permits(&self, key: &LockKey, id: LeaseId, permits: u32) -> Result<Downgrade> {
        let (_key, _id, _permits) = (key, id, permits);
        Err(Error::unsupported("this backend can't give back a part of the permits of a lease"))
    }
}
