//! A backend on which single calls for the marks of jobs fail.
//!
//! An attempt takes few calls, and the Redis backend repeats most that a fault strikes. So the
//! faults of a plan seldom reach the job's own handling of errors.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use leasehold::{
    __internal::Mutex,
    Capabilities, Effect, Error, ErrorKind, Extension, KeyState, LeaseId, LockBackend, LockKey,
    Release, Result, Runtime, Timestamp, Ttl, async_trait,
    backend::{Acquire, AcquireRequest, AdminBackend, BatchBackend, DowngradeBackend, TryAcquire},
};

use crate::{dice::Dice, jobs::Period};

/// How many of a hundred calls have each kind of fault.
const PERCENT: u32 = 5;

#[derive(Debug)]
pub(super) struct Flaky {
    inner: Arc<dyn LockBackend>,
    dice: Mutex<Dice>,
    /// The leases that act as if they had run out before their release, and so leave no hold.
    run_out: Mutex<BTreeSet<LeaseId>>,
}

impl Flaky {
    pub(super) fn new(inner: Arc<dyn LockBackend>, dice: Dice) -> Self {
        Self { inner, dice: Mutex::new(dice), run_out: Mutex::default() }
    }

    fn draw_fault(&self, key: &LockKey) -> bool {
        Period::of_mark(key.as_str()).is_some() && self.dice.lock().percent(PERCENT)
    }

    /// Makes a call, unless that is refused. Its answer may be lost.
    async fn call<T>(&self, key: &LockKey, call: impl Future<Output = Result<T>>) -> Result<T> {
        if self.draw_fault(key) {
            return Err(Error::new(ErrorKind::Unavailable, Effect::None, "the call was refused"));
        }
        let answer = call.await;
        if self.draw_fault(key) {
            return Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, "the answer was lost"));
        }
        answer
    }
}

#[async_trait]
impl LockBackend for Flaky {
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        if self.draw_fault(request.key()) {
            self.run_out.lock().insert(request.id());
            return self.inner.try_acquire(&request.clone().with_min_hold(Duration::ZERO)?).await;
        }
        self.call(request.key(), self.inner.try_acquire(request)).await
    }

    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
        let answer = self.call(key, self.inner.release(key, id)).await?;
        Ok(if self.run_out.lock().remove(&id) { Release::NotHeld } else { answer })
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
