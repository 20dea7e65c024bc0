//! A semaphore whose permits are leases.

use std::fmt;

use futures::future::BoxFuture;

use crate::{
    Error, Guard, IntoLockKey, Lease, Limit, LockBackend, LockKey, LockRequest, Locker, Mode,
    Result,
};

/// A distributed counting semaphore, created by [`Locker::semaphore`].
///
/// At most `limit` permits are held at a time across all processes. Each request receives its
/// permits as one lease, which is renewed, lost and released independently of the others. A crashed
/// holder's permits become available when its TTL expires.
///
/// The semaphore is fair. Waiters are served in FIFO order, so small requests cannot starve a large
/// one.
///
/// All processes must use the same limit. While one limit is in use, requests with another fail
/// with [`LimitMismatch`](crate::ErrorKind::LimitMismatch). Use a [`resizable`](Self::resizable)
/// semaphore to allow different limits at the same time.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
/// # use std::time::Duration;
/// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
/// let gpus = locker.semaphore("gpu", 4);
///
/// let one = gpus.permits(1).keep_alive().await?;
/// let two = gpus.permits(2).ttl(Duration::from_secs(20)).label("training").keep_alive().await?;
/// assert_eq!(gpus.available().await?, 1);
/// assert!(gpus.permits(2).try_acquire().await?.is_none());
///
/// two.finish().await?;
/// assert_eq!(gpus.available().await?, 3);
/// one.finish().await?;
/// # Ok(()) }
/// ```
pub struct Semaphore<B: LockBackend + ?Sized = dyn LockBackend> {
    locker: Locker<B>,
    key: Result<LockKey>,
    limit: Result<Limit>,
    resizable: bool,
}

/// The limit that a resizable semaphore has at the backend. Each of its permits takes an equal
/// share there. Every limit up to 22 divides this number without a remainder.
const BACKEND_LIMIT: u32 = 3_491_888_400;

/// The greatest limit of a resizable semaphore. Shares are rounded down, and up to this limit the
/// rest is smaller than one share: it has no room for another holder.
const MAX_RESIZABLE: u32 = 50_000;

impl<B: LockBackend + ?Sized> Locker<B> {
    /// Creates a semaphore with `limit` permits.
    ///
    /// An invalid key or a limit of 0 is reported when the semaphore is used.
    #[must_use]
    pub fn semaphore(&self, key: impl IntoLockKey, limit: u32) -> Semaphore<B> {
        let key = key.into_lock_key();
        let limit = Limit::new(limit);
        Semaphore { locker: self.clone(), key, limit, resizable: false }
    }
}

impl<B: LockBackend + ?Sized> Semaphore<B> {
    /// Creates a request for `permits` permits, which must be between 1 and the limit.
    ///
    /// The permits are held as one lease. Add [`keep_alive`](LockRequest::keep_alive) to renew it,
    /// and then either pass your work to [`with`](LockRequest::with) or await the request to get a
    /// [`Guard`].
    #[doc(alias = "acquire_many")]
    pub fn permits(&self, permits: u32) -> LockRequest<B> {
        self.request(permits).unwrap_or_else(|error| self.locker.request(Err(error)))
    }

    /// Allows the limit to change during a rolling deployment.
    ///
    /// Processes with different limits can share a resizable semaphore, and the number of holders
    /// never exceeds the largest of their limits. The maximum limit is 50,000. Every process must
    /// call this method from the first deployment on, or requests fail with
    /// [`LimitMismatch`](crate::ErrorKind::LimitMismatch).
    ///
    /// The backend stores a large, fixed number of permits, and each of your permits takes a
    /// fraction of them: half with a limit of 2, or a quarter with a limit of 4.
    /// [`inspect`](Locker::inspect) shows the backend's numbers.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let before = locker.semaphore("gpu", 2).resizable();
    /// let after = locker.semaphore("gpu", 4).resizable();
    ///
    /// let old = before.permits(1).keep_alive().await?;
    /// let new = after.permits(2).keep_alive().await?;
    /// assert!(after.try_acquire().await?.is_none());
    /// old.finish().await?;
    /// new.finish().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn resizable(mut self) -> Self {
        self.limit = self.limit.and_then(|limit| match limit.get() {
            Some(number) if number <= MAX_RESIZABLE => Ok(limit),
            _ => {
                let bound = format!("at most {MAX_RESIZABLE} to be resizable");
                Err(Error::invalid("limit", limit, bound))
            }
        });
        self.resizable = true;
        self
    }

    fn request(&self, permits: u32) -> Result<LockRequest<B>> {
        let limit = self.limit.clone()?;
        let (per_permit, _) = self.at_backend(1, limit)?;
        let (permits, limit) = self.at_backend(permits, limit)?;
        let request = self.locker.request(self.key.clone());
        Ok(request.mode(Mode::Shared { limit }).permits(permits).per_permit(per_permit))
    }

    /// Converts a number of permits, and the limit, to those at the backend.
    fn at_backend(&self, permits: u32, limit: Limit) -> Result<(u32, Limit)> {
        let Some(all) = limit.get().filter(|_| self.resizable) else {
            return Ok((permits, limit));
        };
        if permits > all {
            let bound = format!("at most the limit of {all}");
            return Err(Error::invalid("permits", permits, bound));
        }

        // Shares are rounded down. A request for all permits also takes the remainder.
        let converted =
            if permits == all { BACKEND_LIMIT } else { permits * (BACKEND_LIMIT / all) };
        Ok((converted, Limit::new(BACKEND_LIMIT)?))
    }

    /// Acquires one permit with the default settings.
    ///
    /// **The lease is not renewed by default**, and the guard does not cancel your work when it
    /// expires. Prefer [`permits`](Self::permits) with [`keep_alive`](LockRequest::keep_alive).
    ///
    /// # Errors
    ///
    /// Returns [`LimitMismatch`](crate::ErrorKind::LimitMismatch) while a different limit is in
    /// use, and [`Invalid`](crate::ErrorKind::Invalid) if the limit is 0. See
    /// [`LockRequest::acquire`] for other errors.
    ///
    /// # Cancellation safety
    ///
    /// This method is cancel safe. Anything that was already granted is released in the background.
    pub fn acquire(&self) -> impl Future<Output = Result<Guard<B>>> + use<B> {
        self.permits(1).acquire()
    }

    /// Acquires `permits` permits as one lease, with the default settings.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if `permits` is 0 or exceeds the limit. See
    /// [`acquire`](Self::acquire) for other errors.
    ///
    /// # Cancellation safety
    ///
    /// This method is cancel safe. Anything that was already granted is released in the background.
    #[cfg_attr(not(semver), doc(hidden))]
    pub fn acquire_many(&self, permits: u32) -> impl Future<Output = Result<Guard<B>>> + use<B> {
        self.permits(permits).acquire()
    }

    /// Runs `body` while holding one permit, and returns its output. See [`Locker::with`].
    ///
    /// **The lease is not renewed by default**, so the body is cancelled when the TTL expires.
    ///
    /// # Errors
    ///
    /// Returns [`LeaseLost`](crate::ErrorKind::LeaseLost) if the body was cancelled. See
    /// [`acquire`](Self::acquire) for other errors.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future drops the body and releases the permit in the background.
    pub fn with<T, F, Fut>(&self, body: F) -> impl Future<Output = Result<T>> + use<B, T, F, Fut>
    where
        F: FnOnce(Lease<B>) -> Fut,
        Fut: Future<Output = T>,
    {
        self.permits(1).with(body)
    }

    /// Attempts to acquire one permit with the default settings, without waiting.
    ///
    /// Returns `None` if no permit is available or others are waiting. **The lease is not renewed
    /// by default.**
    ///
    /// # Errors
    ///
    /// Fails like [`acquire`](Self::acquire), except that contention is not an error.
    ///
    /// # Cancellation safety
    ///
    /// This method is cancel safe. Anything that was already granted is released in the background.
    pub fn try_acquire(&self) -> impl Future<Output = Result<Option<Guard<B>>>> + use<B> {
        self.permits(1).try_acquire()
    }

    /// Returns the number of permits that are not currently held.
    ///
    /// This does not reserve anything. The result may be stale by the time you use it, and existing
    /// waiters are served first.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if the key is invalid or the limit is 0, and
    /// [`LimitMismatch`](crate::ErrorKind::LimitMismatch) while a different limit is in use.
    /// Backend errors are passed through.
    ///
    /// # Cancellation safety
    ///
    /// This method is cancel safe, because it only reads.
    pub async fn available(&self) -> Result<u32> {
        let Self { locker, key, limit, resizable } = self.clone();
        Semaphore { locker: locker.erased(), key, limit, resizable }.available_boxed().await
    }
}

impl Semaphore {
    fn available_boxed(self) -> BoxFuture<'static, Result<u32>> {
        Box::pin(async move {
            let limit = self.limit.clone()?;
            let key = self.key.clone()?;
            let (per_permit, backend_limit) = self.at_backend(1, limit)?;

            let summary = self.locker.summary(&key).await?;
            summary
                .check(backend_limit)
                .map_err(|error| error.with_operation("available").with_key(&key))?;

            if summary.exclusive.is_some() {
                return Ok(0);
            }
            let taken = u32::try_from(summary.permits).unwrap_or(u32::MAX);
            let free = backend_limit.get().unwrap_or(u32::MAX).saturating_sub(taken);
            Ok((free / per_permit).min(limit.get().unwrap_or(u32::MAX)))
        })
    }
}

impl<B: LockBackend + ?Sized> Clone for Semaphore<B> {
    fn clone(&self) -> Self {
        Self {
            locker: self.locker.clone(),
            key: self.key.clone(),
            limit: self.limit.clone(),
            resizable: self.resizable,
        }
    }
}

impl<B: LockBackend + ?Sized> fmt::Debug for Semaphore<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Semaphore")
            .field("key", &self.key)
            .field("limit", &self.limit)
            .finish_non_exhaustive()
    }
}
