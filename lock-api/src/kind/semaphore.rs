//! A semaphore whose permits are leases.

use std::fmt;

use futures::future::BoxFuture;

use crate::{
    Error, Guard, IntoLockKey, Lease, Limit, LockBackend, LockKey, LockRequest, Locker, Mode,
    Result,
};

/// At most `limit` permits of a key are held at the same time, over all processes. Made by
/// [`Locker::semaphore`].
///
/// Each request gets its permits as one lease, which is renewed, lost and released independently of
/// all others. The permits of a crashed holder come back after its ttl. Waiters are served in
/// order, and nobody overtakes one who waits for many permits.
///
/// All processes must name the same limit. While one limit is in use, requests with another are
/// refused ([`LimitMismatch`](crate::ErrorKind::LimitMismatch)). A [`resizable`](Self::resizable)
/// semaphore accepts different limits at the same time.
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
    /// A semaphore of `limit` permits. A bad key or a limit of 0 is reported when the semaphore is
    /// used.
    #[must_use]
    pub fn semaphore(&self, key: impl IntoLockKey, limit: u32) -> Semaphore<B> {
        let key = key.into_lock_key();
        let limit = Limit::new(limit);
        Semaphore { locker: self.clone(), key, limit, resizable: false }
    }
}

impl<B: LockBackend + ?Sized> Semaphore<B> {
    /// Starts a request for one lease with this many permits, at least 1 and at most the limit.
    /// Add [`keep_alive`](LockRequest::keep_alive) to have it renewed. Then run your work in
    /// [`with`](LockRequest::with), or await the request for a [`Guard`].
    #[doc(alias = "acquire_many")]
    pub fn permits(&self, permits: u32) -> LockRequest<B> {
        self.request(permits).unwrap_or_else(|error| self.locker.request(Err(error)))
    }

    /// The same semaphore, whose limit can be changed in a rolling deployment: processes with
    /// different limits share it, and there are never more holders than the largest of these limits
    /// allows. Every process must call this, from the first deployment on. If some don't, requests
    /// fail with [`LimitMismatch`](crate::ErrorKind::LimitMismatch). The limit is 50,000 at the
    /// most.
    ///
    /// At the backend, such a semaphore always has the same large number of permits. One permit
    /// takes half of them with a limit of 2, and a quarter with a limit of 4.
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

    /// Waits for a permit with the defaults. **By default the lease is not renewed**, and its guard
    /// does not stop your work when it runs out. Prefer [`permits`](Self::permits) with
    /// [`keep_alive`](LockRequest::keep_alive).
    ///
    /// # Errors
    /// As [`LockRequest::acquire`]; [`LimitMismatch`](crate::ErrorKind::LimitMismatch) while
    /// another limit is in use; [`Invalid`](crate::ErrorKind::Invalid) for a limit of 0.
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    pub fn acquire(&self) -> impl Future<Output = Result<Guard<B>>> + use<B> {
        self.permits(1).acquire()
    }

    /// Waits for one lease with this many permits, with the defaults.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire); [`Invalid`](crate::ErrorKind::Invalid) for none, or more than
    /// the limit.
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    #[cfg_attr(not(semver), doc(hidden))]
    pub fn acquire_many(&self, permits: u32) -> impl Future<Output = Result<Guard<B>>> + use<B> {
        self.permits(permits).acquire()
    }

    /// Waits for a permit, runs `body` under it, gives it back, and returns what the body returned;
    /// see [`Locker::with`]. **By default the lease is not renewed**, so the body is stopped when
    /// the ttl is over.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire); [`LeaseLost`](crate::ErrorKind::LeaseLost) if the body was
    /// stopped.
    ///
    /// # Cancellation safety
    /// The body is dropped and the permit given back in the background.
    pub fn with<T, F, Fut>(&self, body: F) -> impl Future<Output = Result<T>> + use<B, T, F, Fut>
    where
        F: FnOnce(Lease<B>) -> Fut,
        Fut: Future<Output = T>,
    {
        self.permits(1).with(body)
    }

    /// Tries once for a permit with the defaults: `None` if there is none, or somebody waits ahead.
    /// **By default the lease is not renewed.**
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire), without the timeout.
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    pub fn try_acquire(&self) -> impl Future<Output = Result<Option<Guard<B>>>> + use<B> {
        self.permits(1).try_acquire()
    }

    /// How many permits nobody holds at this moment. It may change before you read the answer, and
    /// those who wait come first: to use a permit, take it.
    ///
    /// # Errors
    /// [`Invalid`](crate::ErrorKind::Invalid) for a bad key or a limit of 0;
    /// [`LimitMismatch`](crate::ErrorKind::LimitMismatch) while another limit is in use; else the
    /// backend failed.
    ///
    /// # Cancellation safety
    /// Changes nothing.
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
