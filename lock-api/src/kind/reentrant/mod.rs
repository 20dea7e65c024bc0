//! Taking a key again that is held already, within a scope that can be passed from task to task.
//!
//! [`slot`] has the keys of a scope, [`hold`] the leases on them, and [`request`] takes these.

mod hold;
mod request;
mod slot;

use std::{fmt, sync::Arc};

pub use hold::ReentrantGuard;
pub use request::InScope;

use self::slot::Slots;
use crate::{
    GuardSet, IntoLockKey, Lease, Limit, LockBackend, LockKey, LockRequest, Locker, Mode, Result,
};

/// Code that may share leases. Taking a key that the scope already holds gives another guard of the
/// same lease, which is released when its last guard is dropped.
///
/// A scope is a value, not a thread and not a task. You can pass it on across awaits and into
/// `spawn`. Code without the scope waits like everybody else. Clones are the same scope. If a lease
/// is lost, the scope can't take its key again while a guard of that lease is left, because the
/// code that took it first works under the old token.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
/// # use leasehold::{Locker, ReentrantScope};
/// # let locker = Locker::new(leasehold_memory::MemoryBackend::new());
/// async fn close(scope: &ReentrantScope, account: &str) -> leasehold::Result<()> {
///     let held = scope.lock(account).keep_alive().await?;
///     pay_out(scope, account).await?; // takes the same key, and does not wait for itself
///     held.finish().await
/// }
///
/// async fn pay_out(scope: &ReentrantScope, account: &str) -> leasehold::Result<()> {
///     let held = scope.lock(account).keep_alive().await?;
///     assert_eq!(held.depth(), 2);
///     held.finish().await
/// }
///
/// close(&locker.reentrant(), "account:7").await?;
/// assert!(!locker.is_locked("account:7").await?);
/// # Ok(()) }
/// ```
///
/// A task that gets the scope is the same holder. A task without it is not:
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
/// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
/// let scope = locker.reentrant();
/// let held = scope.lock("report").keep_alive().await?;
///
/// let same = scope.clone();
/// let inner = tokio::spawn(async move { same.acquire("report").await.map(|again| again.token()) });
/// assert_eq!(inner.await.unwrap()?, held.token());
///
/// let other = locker.reentrant();
/// let stranger = tokio::spawn(async move { other.try_acquire("report").await });
/// assert!(stranger.await.unwrap()?.is_none());
/// held.finish().await?;
/// # Ok(()) }
/// ```
pub struct ReentrantScope<B: LockBackend + ?Sized = dyn LockBackend> {
    locker: Locker<B>,
    slots: Arc<Slots>,
}

impl<B: LockBackend + ?Sized> Locker<B> {
    /// A new scope, which holds nothing yet. Pass it to the code that may take the same keys again.
    #[must_use]
    pub fn reentrant(&self) -> ReentrantScope<B> {
        ReentrantScope { locker: self.clone(), slots: Arc::default() }
    }
}

impl<B: LockBackend + ?Sized> ReentrantScope<B> {
    /// Starts a request for `key` within this scope; await it for a [`ReentrantGuard`].
    ///
    /// If the scope already holds the key, the request joins that lease. The lease is then extended
    /// to the request's ttl from now, if the server answers, and renewed if the request asks for
    /// keep-alive. The lease keeps its label. A longer minimum hold than that of the lease is
    /// refused. An exclusive lease can be joined in every mode, a shared one only with the same
    /// mode and permits.
    pub fn lock(&self, key: impl IntoLockKey) -> LockRequest<B, InScope<B>> {
        let key = key.into_lock_key();
        self.locker.request(key.map(|key| InScope::new(self.erased(), key)))
    }

    /// Starts a request to read what `key` protects, as [`Locker::read`]. It can join a read lock
    /// or an exclusive lock of the scope.
    pub fn read(&self, key: impl IntoLockKey) -> LockRequest<B, InScope<B>> {
        self.lock(key).mode(Mode::READ)
    }

    /// Starts a request to write what `key` protects, as [`Locker::write`]: [`lock`](Self::lock) by
    /// another name.
    pub fn write(&self, key: impl IntoLockKey) -> LockRequest<B, InScope<B>> {
        self.lock(key)
    }

    /// Starts a request for a permit of a semaphore, as [`Locker::semaphore`], or for several by
    /// [`permits`](LockRequest::permits). Another request for the same number within the scope
    /// joins that lease, and takes no more permits.
    pub fn semaphore(&self, key: impl IntoLockKey, limit: u32) -> LockRequest<B, InScope<B>> {
        self.lock(key).one_of(Limit::new(limit))
    }

    /// Starts a request for all of `keys` or none, as [`Locker::lock_all`]. If this scope already
    /// holds one of the keys, or is about to take it, the request fails with
    /// [`Invalid`](crate::ErrorKind::Invalid), because it would wait for itself. While the keys are
    /// held, a request of the scope for one of them fails, too: several keys can't be joined.
    #[doc(alias = "acquire_all")]
    pub fn lock_all<K: IntoLockKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> LockRequest<B, InScope<B, Vec<LockKey>>> {
        let keys: Result<_> = keys.into_iter().map(IntoLockKey::into_lock_key).collect();
        self.locker.request(keys.map(|keys| InScope::new(self.erased(), keys)))
    }

    /// Waits for `key` with the defaults. **By default the lease is not renewed**, and its guard
    /// does not stop your work when it runs out. Prefer [`lock`](Self::lock) with
    /// [`keep_alive`](LockRequest::keep_alive).
    ///
    /// # Errors
    /// As [`LockRequest::acquire`] within a scope.
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    pub fn acquire<K: IntoLockKey>(
        &self,
        key: K,
    ) -> impl Future<Output = Result<ReentrantGuard<B>>> + use<B, K> {
        self.lock(key).acquire()
    }

    /// Tries `key` once with the defaults: `None` if somebody outside of this scope holds it.
    /// **By default the lease is not renewed.**
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire), without the timeout.
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    pub fn try_acquire<K: IntoLockKey>(
        &self,
        key: K,
    ) -> impl Future<Output = Result<Option<ReentrantGuard<B>>>> + use<B, K> {
        self.lock(key).try_acquire()
    }

    /// Runs `body` under `key` with the defaults, as [`Locker::with`]. **By default the lease is
    /// not renewed**, so the body is stopped when the ttl is over.
    ///
    /// Functions that the body calls can take the same key again with this scope.
    ///
    /// # Errors
    /// As [`LockRequest::with`] within a scope.
    ///
    /// # Cancellation safety
    /// The body is dropped, and its guard with it.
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

    /// Waits for all of `keys` with the defaults.
    ///
    /// # Errors
    /// As [`Locker::acquire_all`]; [`Invalid`](crate::ErrorKind::Invalid) if this scope holds one
    /// of them already.
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    #[cfg_attr(not(semver), doc(hidden))]
    pub async fn acquire_all<K: IntoLockKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<GuardSet<B>> {
        let request = self.lock_all(keys);
        request.acquire().await
    }

    /// Whether this scope still has a guard on `key`. The lease of that guard may be lost.
    #[must_use]
    pub fn holds(&self, key: &str) -> bool {
        self.slots.holds(key)
    }

    /// The locker that the scope takes its leases with.
    #[must_use]
    pub const fn locker(&self) -> &Locker<B> {
        &self.locker
    }

    fn erased(&self) -> ReentrantScope {
        ReentrantScope { locker: self.locker.erased(), slots: Arc::clone(&self.slots) }
    }
}

impl<B: LockBackend + ?Sized> Clone for ReentrantScope<B> {
    fn clone(&self) -> Self {
        Self { locker: self.locker.clone(), slots: Arc::clone(&self.slots) }
    }
}

impl<B: LockBackend + ?Sized> fmt::Debug for ReentrantScope<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReentrantScope").field("keys", &self.slots.keys()).finish_non_exhaustive()
    }
}
