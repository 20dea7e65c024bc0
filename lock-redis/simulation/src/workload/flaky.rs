//! A backend wrapper that randomly fails calls on the marks of jobs.
//!
//! A job makes few calls, and the Redis backend retries most of those that a fault hits. A fault
//! plan alone would therefore rarely exercise the job's own error handling.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use leasehold::{
    __internal::Mutex,
    Capabilities, Effect, Error, ErrorKind, Extension, KeyState, LeaseId, LockBackend, LockKey,
    Release, Result, Runtime, Timestamp, Ttl, async_trait,
    backend::{Acquire, AcquireRequest, AdminBackend, BatchBackend, DowngradeBackend, TryAcquire},
};

use crate::{jobs::Period, rng::SeededRng};

/// The probability of each kind of fault in a call.
const FAULT_PERCENT: u32 = 5;

#[derive(Debug)]
pub(super) struct FlakyBackend {
    inner: Arc<dyn LockBackend>,
    rng: Mutex<SeededRng>,
    /// The leases that behave as if they had expired before their release, and so leave no hold.
    expired: Mutex<BTreeSet<LeaseId>>,
}

impl FlakyBackend {
    pub(super) fn new(inner: Arc<dyn LockBackend>, rng: SeededRng) -> Self {
        Self { inner, rng: Mutex::new(rng), expired: Mutex::default() }
    }

    fn roll_fault(&self, key: &LockKey) -> bool {
        Period::of_mark(key.as_str()).is_some() && self.rng.lock().percent(FAULT_PERCENT)
    }

    /// Makes a call, whose request may be rejected and whose response may be lost.
    async fn call<T>(&self, key: &LockKey, call: impl Future<Output = Result<T>>) -> Result<T> {
        if self.roll_fault(key) {
            return Err(Error::new(ErrorKind::Unavailable, Effect::None, "the call was refused"));
        }

        let response = call.await;
        if self.roll_fault(key) {
            return Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, "the answer was lost"));
        }
        response
    }
}

#[async_trait]
impl LockBackend for FlakyBackend {
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        if self.roll_fault(request.key()) {
            self.expired.lock().insert(request.id());
            return self.inner.try_acquire(&request.clone().with_min_hold(Duration::ZERO)?).await;
        }
        self.call(request.key(), self.inner.try_acquire(request)).await
    }

    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
        let response = self.call(key, self.inner.release(key, id)).await?;
        Ok(if self.expired.lock().remove(&id) { Release::NotHeld } else { response })
    }

    async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        self.call(key, self.inner.inspect(key)).await
    }

    async fn acquire(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire> {
        self.inner.acquire(request, deadline).await
    }

    async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.inner.extend(key, id, ttl).await
    }

    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn runtime(&self) -> &Runtime {
        self.inner.runtime()
    }

    fn batch(&self) -> Option<&dyn BatchBackend> {
        self.inner.batch()
    }

    fn admin(&self) -> Option<&dyn AdminBackend> {
        self.inner.admin()
    }

    fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
        self.inner.downgrader()
    }

    fn inner_backend(&self) -> Option<&dyn LockBackend> {
        Some(&*self.inner)
    }
}
