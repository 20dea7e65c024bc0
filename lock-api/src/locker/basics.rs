//! The locker's constructors and single-key methods.

use std::sync::Arc;

use super::{Guard, Lease, LockRequest, Locker};
use crate::{Config, IntoLockKey, LockBackend, Result};

impl Locker {
    /// Creates a locker with the default [`Config`].
    #[must_use]
    pub fn new(backend: impl LockBackend) -> Self {
        Self::with_config(backend, Config::default())
    }

    /// Creates a locker with a custom configuration.
    #[must_use]
    pub fn with_config(backend: impl LockBackend, config: Config) -> Self {
        Self::from_erased(Arc::new(backend), config)
    }

    /// Creates a request for an exclusive lock on `key`.
    ///
    /// Pass your work to [`with`](LockRequest::with), or await the request to get a [`Guard`]. An
    /// invalid key is reported when the request is awaited.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// # async fn write_report(_token: leasehold::FencingToken) {}
    /// let lock = locker.lock("report:daily");
    /// lock.with(async |lease| write_report(lease.token()).await).await?;
    /// # Ok(()) }
    /// ```
    #[must_use = "a request does nothing until it is awaited"]
    pub fn lock(&self, key: impl IntoLockKey) -> LockRequest {
        self.request(key.into_lock_key())
    }

    /// Starts a request for any target: a key, several keys, or a key within a scope.
    pub(crate) fn request<T>(&self, target: Result<T>) -> LockRequest<T> {
        LockRequest::new(Arc::clone(&self.core), target)
    }

    /// Runs `body` while holding `key`, with the default settings.
    ///
    /// The lease is renewed while the body runs. See [`LockRequest::with`].
    ///
    /// The future does not borrow the locker, so it can be spawned unless the key or the body
    /// borrows something.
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
    ///
    /// See [`LockRequest::with`].
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future drops the body and releases the lock in the background.
    pub fn with<K, T, F, Fut>(
        &self,
        key: K,
        body: F,
    ) -> impl Future<Output = Result<T>> + use<K, T, F, Fut>
    where
        K: IntoLockKey,
        F: FnOnce(Lease) -> Fut,
        Fut: Future<Output = T>,
    {
        self.lock(key).with(body)
    }

    /// Acquires `key` with the default settings.
    ///
    /// The lease is renewed until the guard is dropped. The guard does not cancel your work if the
    /// lease is lost, as [`with`](Self::with) does.
    ///
    /// # Errors
    ///
    /// Returns [`Contended`](crate::ErrorKind::Contended) if the key was held until the wait timed
    /// out. See [`LockRequest::acquire`] for other errors.
    ///
    /// # Cancellation safety
    ///
    /// This method is cancel safe. Anything that was already granted is released in the background.
    pub fn acquire<K: IntoLockKey>(&self, key: K) -> impl Future<Output = Result<Guard>> + use<K> {
        self.lock(key).acquire()
    }

    /// Attempts to acquire `key` with the default settings, without waiting.
    ///
    /// Returns `None` if the key is held or others are waiting for it.
    ///
    /// Because `None` is not an error, code after `try_acquire(key).await?` runs even without the
    /// lock. If the work requires the lock, use `lock(key).fail_fast().await?`. That
    /// fails on contention, and the compiler warns if you discard the guard.
    ///
    /// # Errors
    ///
    /// See [`LockRequest::try_acquire`].
    ///
    /// # Cancellation safety
    ///
    /// This method is cancel safe. Anything that was already granted is released in the background.
    pub fn try_acquire<K: IntoLockKey>(
        &self,
        key: K,
    ) -> impl Future<Output = Result<Option<Guard>>> + use<K> {
        self.lock(key).try_acquire()
    }
}
