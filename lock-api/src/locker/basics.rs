//! Making a locker, and taking one key.

use std::sync::Arc;

use super::{Guard, Lease, LockRequest, Locker};
use crate::{Config, IntoLockKey, LockBackend, Result};

impl Locker {
    /// A locker over any backend, with the default [`Config`].
    #[doc(alias = "typed")]
    #[must_use]
    pub fn new(backend: impl LockBackend) -> Self {
        Self::with_config(backend, Config::default())
    }

    /// A locker over any backend, with your own defaults and bounds.
    #[must_use]
    pub fn with_config(backend: impl LockBackend, config: Config) -> Self {
        Self::over(Arc::new(backend), config)
    }
}

#[cfg_attr(not(semver), doc(hidden))]
impl<B: LockBackend> Locker<B> {
    /// As [`Locker::new`], with the backend's type as a label.
    #[must_use]
    pub fn typed(backend: B) -> Self {
        Self::over(Arc::new(backend), Config::default())
    }
}

impl<B: LockBackend + ?Sized> Locker<B> {
    /// Starts a request for `key`. Run work under it with [`with`](LockRequest::with), or await it
    /// for a [`Guard`]. A bad key is reported when the request is awaited.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// # async fn write_report(_token: leasehold::FencingToken) {}
    /// let lock = locker.lock("report:daily").keep_alive();
    /// lock.with(async |lease| write_report(lease.token()).await).await?;
    /// # Ok(()) }
    /// ```
    #[must_use = "a request does nothing until it is awaited"]
    pub fn lock(&self, key: impl IntoLockKey) -> LockRequest<B> {
        self.request(key.into_lock_key())
    }

    /// Starts a request for any target: a key, several keys, or a key within a scope.
    pub(crate) fn request<T>(&self, target: Result<T>) -> LockRequest<B, T> {
        LockRequest::new(Arc::clone(&self.core), target)
    }

    /// Runs `body` under `key` with the defaults. **By default the lease is not renewed**, so a
    /// body that takes longer than the ttl is stopped. Prefer [`lock`](Self::lock) with
    /// [`keep_alive`](LockRequest::keep_alive) and [`with`](LockRequest::with).
    ///
    /// The future owns all it needs, so it can be spawned, unless the key or the body borrows
    /// something.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let token = locker.with("payment:order-123", async |lease| lease.token()).await?;
    /// assert!(token.get() > 0);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`LockRequest::with`].
    ///
    /// # Cancellation safety
    /// The body is dropped and the lease released in the background.
    pub fn with<K, T, F, Fut>(
        &self,
        key: K,
        body: F,
    ) -> impl Future<Output = Result<T>> + use<B, K, T, F, Fut>
    where
        K: IntoLockKey,
        F: FnOnce(Lease<B>) -> Fut,
        Fut: Future<Output = T>,
    {
        self.lock(key).with(body)
    }

    /// Waits for `key` with the defaults. **By default the lease is not renewed**, and its guard
    /// does not stop your work when it runs out. Prefer [`lock`](Self::lock) with
    /// [`keep_alive`](LockRequest::keep_alive).
    ///
    /// # Errors
    /// [`Contended`](crate::ErrorKind::Contended) if somebody else had the key for all of the wait;
    /// else as [`LockRequest::acquire`].
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    pub fn acquire<K: IntoLockKey>(
        &self,
        key: K,
    ) -> impl Future<Output = Result<Guard<B>>> + use<B, K> {
        self.lock(key).acquire()
    }

    /// Tries `key` once with the defaults: `None` if it is held, or if others wait for it. **By
    /// default the lease is not renewed.**
    ///
    /// `None` is no error: after `try_acquire(key).await?` the code goes on without the lock. For
    /// work that needs the lock, use `lock(key).keep_alive().fail_fast().await?`: it fails if the
    /// key is held, and the compiler warns if its guard is not kept.
    ///
    /// # Errors
    /// As [`LockRequest::try_acquire`].
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    pub fn try_acquire<K: IntoLockKey>(
        &self,
        key: K,
    ) -> impl Future<Output = Result<Option<Guard<B>>>> + use<B, K> {
        self.lock(key).try_acquire()
    }
}
