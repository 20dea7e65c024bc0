//! Making a locker, and taking one key.

use std::{any::Any, marker::PhantomData, sync::Arc};

use super::{Guard, Lease, LockRequest, Locker, core::Core};
use crate::{Capabilities, Config, IntoLockKey, LockBackend, Result, Runtime};

impl Locker {
    /// A locker over any backend, with the default [`Config`].
    #[must_use]
    pub fn new(backend: impl LockBackend) -> Self {
        Self::with_config(backend, Config::default())
    }

    /// A locker over any backend.
    #[must_use]
    pub fn with_config(backend: impl LockBackend, config: Config) -> Self {
        Self::over(Arc::new(backend), config)
    }
}

impl<B: LockBackend> Locker<B> {
    /// A locker that keeps the backend's type.
    #[must_use]
    pub fn typed(backend: B) -> Self {
        Self::over(Arc::new(backend), Config::default())
    }
}

impl<B: LockBackend + ?Sized> Locker<B> {
    /// A locker over a shared backend.
    #[must_use]
    pub fn from_arc(backend: Arc<B>, config: Config) -> Self {
        // A trait object is taken as it is. Any other `B` may be unsized, so its `Arc` is wrapped.
        let erased = (&backend as &dyn Any).downcast_ref::<Arc<dyn LockBackend>>().cloned();
        Self::over(erased.unwrap_or_else(|| Arc::new(backend)), config)
    }

    fn over(backend: Arc<dyn LockBackend>, config: Config) -> Self {
        Self { core: Arc::new(Core::new(backend, config)), backend: PhantomData }
    }

    /// Starts a request for `key`; await it for a [`Guard`]. A bad key is reported when the request
    /// is awaited.
    #[must_use = "a request does nothing until it is awaited"]
    pub fn lock(&self, key: impl IntoLockKey) -> LockRequest<B> {
        self.request(key.into_lock_key())
    }

    /// Starts a request for any target: a key, several keys, or a key within a scope.
    pub(crate) fn request<T>(&self, target: Result<T>) -> LockRequest<B, T> {
        LockRequest::new(Arc::clone(&self.core), target)
    }

    /// Waits for `key` with the defaults.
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

    /// Tries `key` once with the defaults: `None` if it is held, or if others wait for it. `None`
    /// is no error: after `try_acquire(key).await?` the code goes on without the lock. For work
    /// that needs the lock, use `lock(key).fail_fast().await?`: it fails if the key is held, and
    /// the compiler warns if its guard is not kept.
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

    /// Runs `body` under `key` with the defaults; see [`LockRequest::with`]. The future owns all it
    /// needs, so it can be spawned, unless the key or the body borrows something.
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

    /// What the backend can do.
    #[must_use]
    pub fn capabilities(&self) -> Capabilities {
        self.core.backend().capabilities()
    }

    /// The defaults and bounds.
    #[must_use]
    pub fn config(&self) -> &Config {
        self.core.config()
    }

    /// The clock, randomness and tasks of the backend, which the locker uses too.
    #[must_use]
    pub fn runtime(&self) -> &Runtime {
        self.core.runtime()
    }
}
