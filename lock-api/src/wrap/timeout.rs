//! Bounds how long an operation may take.

use std::{sync::Weak, time::Duration};

use async_trait::async_trait;

use crate::{
    Capabilities, Downgrade, Error, Extension, FencingToken, HealthReport, KeyPage, KeyState,
    KeySummary, LeaseId, ListRequest, LockBackend, LockKey, Release, Result, Revoked, Runtime,
    Timestamp, Ttl,
    backend::{
        Acquire, AcquireRequest, AdminBackend, BatchBackend, Connecting, DowngradeBackend,
        ExtendRequest, HandoverBackend, Raise, Resume, ResumeRequest, RevocationListener,
        TryAcquire, VotingBackend, downgrader_of, handover_of,
    },
};

/// A wrapper that applies a timeout to every backend operation.
///
/// An operation that times out fails with [`Unavailable`](crate::ErrorKind::Unavailable) and an
/// unknown effect, because the backend may still execute it.
///
/// A [`Locker`](crate::Locker) applies its own timeouts. This wrapper is for code that uses a
/// backend directly, and for layers such as a quorum.
///
/// # Cancellation safety
///
/// Cancellation behaves as in the inner backend. An operation that times out is dropped.
#[derive(Clone, Debug)]
pub struct Timeout<B> {
    inner: B,
    timeout: Duration,
}

impl<B: LockBackend> Timeout<B> {
    /// Wraps `inner`, and limits each operation to `timeout`.
    ///
    /// For a waiting acquire, the timeout starts at its deadline. A caller that polls late is given
    /// the timeout once more. The limit does not include a locker's wait for the
    /// [first connection](LockBackend::first_connection).
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if `timeout` is zero.
    pub fn new(inner: B, timeout: Duration) -> Result<Self> {
        if timeout.is_zero() {
            return Err(Error::invalid("timeout", "0ns", "above zero"));
        }
        Ok(Self { inner, timeout })
    }

    async fn bound<T>(
        &self,
        operation: &'static str,
        deadline: Timestamp,
        future: impl Future<Output = Result<T>> + Send,
    ) -> Result<T> {
        let timeout = (deadline + self.timeout).since(self.now());
        let bounded =
            self.runtime().response_timeout(timeout, self.timeout, future).including_reconnects();
        bounded.await.unwrap_or_else(|| Err(Error::no_answer(operation, self.timeout)))
    }

    fn now(&self) -> Timestamp {
        self.runtime().now()
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl<B: LockBackend> LockBackend for Timeout<B> {
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        self.bound("acquire", self.now(), self.inner.try_acquire(request)).await
    }

    async fn acquire(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire> {
        let from = deadline.max(self.now());
        self.bound("acquire", from, self.inner.acquire(request, deadline)).await
    }

    async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.bound("extend", self.now(), self.inner.extend(key, id, ttl)).await
    }

    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
        self.bound("release", self.now(), self.inner.release(key, id)).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        self.bound("inspect", self.now(), self.inner.inspect(key)).await
    }

    async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
        self.bound("inspect", self.now(), self.inner.summary(key)).await
    }

    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn runtime(&self) -> &Runtime {
        self.inner.runtime()
    }

    fn batch(&self) -> Option<&dyn BatchBackend> {
        self.inner.batch().map(|_| self as &dyn BatchBackend)
    }

    fn admin(&self) -> Option<&dyn AdminBackend> {
        self.inner.admin().map(|_| self as &dyn AdminBackend)
    }

    fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
        self.inner.downgrader().map(|_| self as &dyn DowngradeBackend)
    }

    async fn check_health(&self) -> Result<HealthReport> {
        self.bound("health", self.now(), self.inner.check_health()).await
    }

    fn fence_name(&self, key: &LockKey) -> String {
        self.inner.fence_name(key)
    }

    fn first_connection(&self) -> Option<Connecting<'_>> {
        self.inner.first_connection()
    }

    async fn sign_off(&self) -> Result<()> {
        self.bound("sign_off", self.now(), self.inner.sign_off()).await
    }

    fn voter(&self) -> Option<&dyn VotingBackend> {
        self.inner.voter().map(|_| self as &dyn VotingBackend)
    }

    fn handover(&self) -> Option<&dyn HandoverBackend> {
        self.inner.handover().map(|_| self as &dyn HandoverBackend)
    }

    fn inner_backend(&self) -> Option<&dyn LockBackend> {
        Some(&self.inner)
    }
}

#[async_trait]
impl<B: LockBackend> BatchBackend for Timeout<B> {
    async fn extend_many(
        &self,
        leases: &[ExtendRequest],
        deadline: Timestamp,
    ) -> Vec<Result<Extension>> {
        let Some(inner) = self.inner.batch() else {
            let error = || Err(Error::unsupported("the inner backend has no batches"));
            return leases.iter().map(|_| error()).collect();
        };

        // The inner backend stops a little sooner, so that the responses that it has by then still
        // arrive.
        let deadline = deadline.min(self.now() + self.timeout / 8 * 7);
        let extending = async { Ok(inner.extend_many(leases, deadline).await) };
        let extended = self.bound("extend", self.now(), extending).await;
        extended.unwrap_or_else(|_timed_out| {
            leases.iter().map(|_| Err(Error::no_answer("extend", self.timeout))).collect()
        })
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl<B: LockBackend> AdminBackend for Timeout<B> {
    async fn revoke(&self, key: &LockKey) -> Result<Revoked> {
        match self.inner.admin() {
            Some(admin) => self.bound("revoke", self.now(), admin.revoke(key)).await,
            None => Err(Error::unsupported("the inner backend can't revoke")),
        }
    }

    async fn revoke_lease(&self, key: &LockKey, token: FencingToken) -> Result<Revoked> {
        match self.inner.admin() {
            Some(admin) => self.bound("revoke", self.now(), admin.revoke_lease(key, token)).await,
            None => Err(Error::unsupported("the inner backend can't revoke")),
        }
    }

    async fn list(&self, request: &ListRequest) -> Result<KeyPage> {
        match self.inner.admin() {
            Some(admin) => self.bound("list", self.now(), admin.list(request)).await,
            None => Err(Error::unsupported("the inner backend can't list")),
        }
    }

    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        if let Some(admin) = self.inner.admin() {
            admin.watch_revocations(listener);
        }
    }
}

#[async_trait]
impl<B: LockBackend> DowngradeBackend for Timeout<B> {
    async fn downgrade(&self, key: &LockKey, id: LeaseId) -> Result<Downgrade> {
        let inner = downgrader_of(&self.inner)?;
        self.bound("downgrade", self.now(), inner.downgrade(key, id)).await
    }

    async fn keep_permits(&self, key: &LockKey, id: LeaseId, permits: u32) -> Result<Downgrade> {
        let inner = downgrader_of(&self.inner)?;
        self.bound("downgrade", self.now(), inner.keep_permits(key, id, permits)).await
    }
}

#[async_trait]
impl<B: LockBackend> VotingBackend for Timeout<B> {
    async fn raise(&self, key: &LockKey, id: LeaseId, token: FencingToken) -> Result<Raise> {
        match self.inner.voter() {
            Some(inner) => self.bound("raise", self.now(), inner.raise(key, id, token)).await,
            None => Err(Error::unsupported("the inner backend can't vote")),
        }
    }
}

#[async_trait]
impl<B: LockBackend> HandoverBackend for Timeout<B> {
    async fn detach(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.bound("detach", self.now(), handover_of(&self.inner)?.detach(key, id, ttl)).await
    }

    async fn resume(&self, request: &ResumeRequest) -> Result<Resume> {
        self.bound("resume", self.now(), handover_of(&self.inner)?.resume(request)).await
    }
}
