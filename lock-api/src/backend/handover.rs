//! Moves a live lease to another process.

use async_trait::async_trait;

use crate::{
    Error, Extension, LeaseId, LockBackend, LockKey, Result, Ttl,
    backend::{AcquireRequest, Resume},
};

/// The [`HandoverBackend`] of a backend, or the error that it has none.
pub(crate) fn handover_of(backend: &(impl LockBackend + ?Sized)) -> Result<&dyn HandoverBackend> {
    let unsupported = || Error::unsupported("this backend can't hand a lock to another process");
    backend.handover().ok_or_else(unsupported)
}

/// Lease handover between processes, available through [`LockBackend::handover`].
///
/// A handover transfers the exclusive lease on one key to another holder without ever unlocking the
/// key.
#[async_trait]
pub trait HandoverBackend: Send + Sync {
    /// Extends the lease `id` like [`LockBackend::extend`], and detaches it from this process.
    ///
    /// After a successful extension, this process is no longer the holder. A backend that tracks
    /// its process's leases in order to reclaim or release them must forget this one.
    ///
    /// # Errors
    ///
    /// Returns an error if the backend fails.
    async fn detach(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension>;

    /// Atomically replaces the live exclusive lease [`from`](ResumeRequest::from) with a new lease
    /// for [`to`](ResumeRequest::to). Waiters keep their queue positions.
    ///
    /// Returns [`Granted`](Resume::Granted) if the old lease was live and not released, whether or
    /// not it was detached. The new lease is an ordinary grant. It has a greater token, and takes
    /// its ID, holder, TTL and minimum hold from `to`. These durations start now, so it may expire
    /// earlier than the old lease would have. The old ID is retired as if it had been released.
    ///
    /// If the new lease is already live, this behaves like a retried
    /// [`try_acquire`](LockBackend::try_acquire): the token is unchanged, and the expiry becomes
    /// `max(expiry, now + ttl)`. The call can therefore be retried after a lost response.
    ///
    /// Returns [`Lost`](Resume::Lost) and changes nothing if the old lease was already resumed, has
    /// ended, never existed, is shared, or remains only for its minimum hold.
    ///
    /// # Errors
    ///
    /// - [`IdReused`](crate::ErrorKind::IdReused), with no effect, if the new ID was already
    ///   released or abandoned.
    /// - [`Unavailable`](crate::ErrorKind::Unavailable) while the backend is not granting locks,
    ///   for example during a quarantine.
    /// - Another error if the backend fails.
    async fn resume(&self, request: &ResumeRequest) -> Result<Resume>;
}

/// A request to take over the exclusive lease on a single key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResumeRequest {
    from: LeaseId,
    to: AcquireRequest,
}

impl ResumeRequest {
    /// Creates a request to replace the lease `from` with a lease for `to`.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if `to` is shared, has several keys, or uses
    /// the ID `from`.
    pub fn new(from: LeaseId, to: AcquireRequest) -> Result<Self> {
        check_transferable(&to)?;
        if to.id() == from {
            return Err(Error::invalid("id", from, "different from the old lease's ID"));
        }
        Ok(Self { from, to })
    }

    /// Returns the ID of the lease to take over.
    #[must_use]
    pub const fn from(&self) -> LeaseId {
        self.from
    }

    /// Returns the key and parameters of the new lease.
    #[must_use]
    pub const fn to(&self) -> &AcquireRequest {
        &self.to
    }
}

/// Refuses a request whose lease can't be handed over.
pub(crate) fn check_transferable(request: &AcquireRequest) -> Result<()> {
    if !request.mode().is_exclusive() {
        return Err(not_exclusive());
    }
    match request.keys().len() {
        1 => Ok(()),
        keys => Err(Error::invalid("keys", keys, "1 for a handover")),
    }
}

/// The error for a read lock or a permit that is to be handed over.
pub(crate) fn not_exclusive() -> Error {
    Error::invalid("mode", "shared", "exclusive for a handover")
}
