//! Checking the backend, inspecting keys, and revoking their leases.

use std::{collections::BTreeMap, slice};

use futures::future::BoxFuture;

use super::{Locker, closing::closed};
use crate::{
    Effect, Error, HealthReport, IntoLockKey, KeyPage, KeyState, KeySummary, ListRequest,
    ListedKey, LockBackend, LockKey, Result, Revoked, backend::AdminBackend, lease::reaper::Keys,
    observe,
};

impl<B: LockBackend + ?Sized> Locker<B> {
    /// Checks whether a lock can be taken now, in one round trip. A readiness probe can call it
    /// every second. Don't use it as a liveness probe: restarting this process would not repair the
    /// server.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let status = match locker.health().await {
    ///     Ok(_) => (200, "ready".to_owned()),
    ///     Err(error) => (503, error.to_string()),
    /// };
    /// # assert_eq!(status.0, 200);
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error that an acquire would fail with: the server can't be reached, does not answer
    /// within the `op_timeout`, or is not fit for locks; or [`Closed`](crate::ErrorKind::Closed)
    /// once a shutdown has begun. During a quarantine it succeeds, and
    /// [`HealthReport::quarantine`] is how long new locks still wait.
    ///
    /// # Cancellation safety
    /// Changes nothing.
    pub async fn health(&self) -> Result<HealthReport> {
        self.erased().health_boxed().await
    }

    /// Reads who holds a key, and who waits for it. A lease of this locker whose guard was dropped
    /// before is no longer shown.
    ///
    /// # Errors
    /// [`Invalid`](crate::ErrorKind::Invalid) for a bad key; else the backend failed.
    ///
    /// # Cancellation safety
    /// Changes nothing.
    pub async fn inspect(&self, key: impl IntoLockKey) -> Result<KeyState> {
        let key = key.into_lock_key()?;
        self.erased().inspect_boxed(key).await
    }

    /// Reads who holds a key exclusively, or how many of its permits are taken. This costs the same
    /// however many hold the key or wait for it, so it suits frequent calls.
    ///
    /// # Errors
    /// As [`inspect`](Self::inspect).
    ///
    /// # Cancellation safety
    /// Changes nothing.
    pub async fn summary(&self, key: impl IntoLockKey) -> Result<KeySummary> {
        let key = key.into_lock_key()?;
        self.erased().summary_boxed(key).await
    }

    /// Whether any lease of `key` is live at this moment. It may change before you read the answer:
    /// to work on the key, take it.
    ///
    /// # Errors
    /// As [`inspect`](Self::inspect).
    ///
    /// # Cancellation safety
    /// Changes nothing.
    pub async fn is_locked(&self, key: impl IntoLockKey) -> Result<bool> {
        let key = key.into_lock_key();
        Ok(self.summary(key?).await?.is_locked())
    }

    /// Ends every lease of `key`: all readers, and all permits of a semaphore. This is for
    /// administrators. A former holder may work on until it notices, and until then only the
    /// fencing token protects the resource. To free a single stuck permit, end its process: the
    /// permit comes back after its ttl.
    ///
    /// # Errors
    /// [`Unsupported`](crate::ErrorKind::Unsupported) if the backend can't; else as
    /// [`inspect`](Self::inspect).
    ///
    /// # Cancellation safety
    /// It may have taken effect.
    pub async fn revoke(&self, key: impl IntoLockKey) -> Result<Revoked> {
        let key = key.into_lock_key()?;
        self.erased().revoke_boxed(key).await
    }

    /// Every key in use that begins with `prefix`, in order and each once, with who holds it and
    /// who waits for it. The prefix is taken literally, so `*` is no wildcard. The empty prefix
    /// matches all. A lease of this locker whose guard was dropped before is no longer shown.
    ///
    /// The keys are read one after the other: the list as a whole is not of one instant. A key that
    /// is held or waited for during the whole call is in it. For many keys,
    /// [`list_page`](Self::list_page) needs less memory.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let _guard = locker.lock("payment:*:7").keep_alive().label("worker-7").await?;
    /// let _other = locker.lock("report").keep_alive().await?;
    ///
    /// for listed in locker.list("payment:*").await? {
    ///     let lease = &listed.state.leases[0];
    ///     println!("{} held by {} for another {:?}", listed.key, lease.holder, lease.remaining);
    /// }
    /// # assert_eq!(locker.list("payment:*").await?.len(), 1);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Invalid`](crate::ErrorKind::Invalid) for a prefix that no key can have;
    /// [`Unsupported`](crate::ErrorKind::Unsupported) if the backend can't list; else the backend
    /// failed.
    ///
    /// # Cancellation safety
    /// Changes nothing.
    pub async fn list(&self, prefix: impl Into<String>) -> Result<Vec<ListedKey>> {
        self.erased().list_boxed(prefix.into()).await
    }

    /// One page of what [`list`](Self::list) returns; see [`AdminBackend::list`] for what pages
    /// together promise.
    ///
    /// # Errors
    /// As [`list`](Self::list), and [`Invalid`](crate::ErrorKind::Invalid) for a cursor of another
    /// backend.
    ///
    /// # Cancellation safety
    /// Changes nothing.
    pub async fn list_page(&self, request: &ListRequest) -> Result<KeyPage> {
        self.erased().list_page_boxed(request).await
    }
}

impl Locker {
    fn health_boxed(self) -> BoxFuture<'static, Result<HealthReport>> {
        Box::pin(async move {
            let core = &self.core;
            if core.closing.has_begun() {
                return Err(closed(Effect::None).with_operation("health"));
            }

            let checking = core.backend().check_health();
            let checked = core.within(core.config().op_timeout(), "health", checking).await;
            checked.map_err(|error| error.with_effect(Effect::None))
        })
    }

    fn inspect_boxed(self, key: LockKey) -> BoxFuture<'static, Result<KeyState>> {
        Box::pin(async move {
            self.send("inspect", only(&key), self.core.backend().inspect(&key)).await
        })
    }

    fn summary_boxed(self, key: LockKey) -> BoxFuture<'static, Result<KeySummary>> {
        Box::pin(async move {
            self.send("inspect", only(&key), self.core.backend().summary(&key)).await
        })
    }

    fn revoke_boxed(self, key: LockKey) -> BoxFuture<'static, Result<Revoked>> {
        Box::pin(async move {
            let admin = self.admin("this backend can't revoke");
            let admin = admin.map_err(|error| error.with_key(&key))?;

            let revoked = self.send("revoke", only(&key), admin.revoke(&key)).await;
            revoked.inspect(|revoked| observe::revoked(&key, *revoked))
        })
    }

    fn list_boxed(self, prefix: String) -> BoxFuture<'static, Result<Vec<ListedKey>>> {
        Box::pin(async move {
            let first = ListRequest::new(prefix)?.page_size(ListRequest::MAX_PAGE)?;
            let mut found = BTreeMap::new();
            let mut request = first.clone();

            loop {
                let KeyPage { keys, next } = self.list_page(&request).await?;
                found.extend(keys.into_iter().map(|listed| (listed.key, listed.state)));
                match next {
                    Some(next) => request = first.clone().after(next),
                    None => break,
                }
            }

            let listed = found.into_iter();
            Ok(listed.map(|(key, state)| ListedKey { key, state }).collect())
        })
    }

    fn list_page_boxed(self, request: &ListRequest) -> BoxFuture<'_, Result<KeyPage>> {
        Box::pin(async move {
            let admin = self.admin("this backend can't list")?;
            self.send("list", Keys::WithPrefix(request.prefix()), admin.list(request)).await
        })
    }

    /// Sends a call about `keys`, after the releases of what this locker dropped on them.
    async fn send<T: Send>(
        &self,
        operation: &'static str,
        keys: Keys<'_>,
        call: BoxFuture<'_, Result<T>>,
    ) -> Result<T> {
        let call = self.core.after_releases(keys, self.core.config().op_timeout(), call);
        self.core.within_op_timeout(operation, call).await
    }

    fn admin(&self, if_unsupported: &'static str) -> Result<&dyn AdminBackend> {
        self.core.backend().admin().ok_or_else(|| Error::unsupported(if_unsupported))
    }
}

const fn only(key: &LockKey) -> Keys<'_> {
    Keys::These(slice::from_ref(key))
}
