//! A backend wrapper that simulates an outage.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, Ordering},
};

use leasehold::{
    Capabilities, Capability, Effect, Error, ErrorKind, Extension, HealthReport, KeyState,
    KeySummary, LeaseId, LockBackend, LockKey, Release, Result, Runtime, Timestamp, Ttl,
    async_trait,
    backend::{
        Acquire, AcquireRequest, AdminBackend, BatchBackend, Connecting, DowngradeBackend,
        HandoverBackend, TryAcquire, VotingBackend,
    },
};

/// While `is_down`, every operation fails as if the server could not be reached.
#[derive(Debug)]
pub(crate) struct Outage {
    inner: Arc<dyn LockBackend>,
    pub(crate) is_down: Arc<AtomicBool>,
    /// How many operations have failed for that reason.
    pub(crate) failures: AtomicU32,
}

impl Outage {
    pub(crate) fn new(inner: Arc<dyn LockBackend>, is_down: Arc<AtomicBool>) -> Self {
        Self { inner, is_down, failures: AtomicU32::new(0) }
    }

    fn reachable(&self) -> Result<&dyn LockBackend> {
        if self.is_down.load(Ordering::SeqCst) {
            self.failures.fetch_add(1, Ordering::SeqCst);
            let message = "the server could not be reached";
            return Err(Error::new(ErrorKind::Unavailable, Effect::None, message));
        }
        Ok(&*self.inner)
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for Outage {
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        self.reachable()?.try_acquire(request).await
    }

    async fn acquire(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire> {
        self.reachable()?.acquire(request, deadline).await
    }

    async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.reachable()?.extend(key, id, ttl).await
    }

    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
        self.reachable()?.release(key, id).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        self.reachable()?.inspect(key).await
    }

    async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
        self.reachable()?.summary(key).await
    }

    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities().without(Capability::Downgrade)
    }

    fn runtime(&self) -> &Runtime {
        self.inner.runtime()
    }

    fn batch(&self) -> Option<&dyn BatchBackend> {
        None
    }

    fn admin(&self) -> Option<&dyn AdminBackend> {
        None
    }

    fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
        None
    }

    async fn check_health(&self) -> Result<HealthReport> {
        self.reachable()?.check_health().await
    }

    fn fence_name(&self, key: &LockKey) -> String {
        self.inner.fence_name(key)
    }

    fn first_connection(&self) -> Option<Connecting<'_>> {
        self.inner.first_connection()
    }

    async fn sign_off(&self) -> Result<()> {
        Ok(())
    }

    fn voter(&self) -> Option<&dyn VotingBackend> {
        None
    }

    fn handover(&self) -> Option<&dyn HandoverBackend> {
        None
    }

    fn inner_backend(&self) -> Option<&dyn LockBackend> {
        Some(&*self.inner)
    }
}
