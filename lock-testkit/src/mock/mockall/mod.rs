//! A mock made with mockall. A call that panics fails the test, even if it came from a background
//! task.

mod expectations;

use std::{
    any::Any,
    ops::{Deref, DerefMut},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::OnceLock,
    time::Duration,
};

use async_trait::async_trait;
use futures::FutureExt as _;
use leasehold::{
    __internal::Mutex,
    Capabilities, Capability, Extension, HealthReport, KeyState, KeySummary, LeaseId, LockBackend,
    LockKey, Release, Result, Runtime, Timestamp, Ttl,
    backend::{
        Acquire, AcquireRequest, AdminBackend, BatchBackend, Connecting, DowngradeBackend,
        HandoverBackend, TryAcquire, VotingBackend,
    },
};

use crate::panics::panic_message;

pub use expectations::MockLockBackend as Expectations;

/// A mock [`LockBackend`] with mockall expectations such as `expect_try_acquire` and
/// `expect_release`.
///
/// # Examples
///
/// Grant a lock. A request that waits calls `acquire`, and one that does not calls `try_acquire`.
///
/// ```
/// use leasehold::{FencingToken, Locker, Release, Runtime, backend::{Acquire, Grant}};
/// use leasehold_testkit::mock::MockLockBackend;
///
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// let (runtime, _clock) = Runtime::manual(7);
/// let token = FencingToken::new(42).unwrap();
/// let mut backend = MockLockBackend::on(runtime.clone());
/// backend.expect_acquire().times(1).returning(move |request, _deadline| {
///     Ok(Acquire::Granted(Grant { token, ttl: request.ttl(), since: runtime.now() }))
/// });
/// backend.expect_release().times(1).returning(|_, _| Ok(Release::Released));
///
/// let guard = Locker::new(backend).lock("job").await.unwrap();
/// assert_eq!(guard.token(), token);
/// guard.finish().await.unwrap();
/// # });
/// ```
///
/// Fail a request:
///
/// ```
/// use leasehold::{Effect, Error, ErrorKind, Locker, Release, Runtime};
/// use leasehold_testkit::mock::MockLockBackend;
///
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// let (runtime, _clock) = Runtime::manual(7);
/// let mut backend = MockLockBackend::on(runtime);
/// backend
///     .expect_try_acquire()
///     .withf(|request| request.key().as_str() == "job")
///     .times(1)
///     .returning(|_| Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, "no reply")));
/// // The lease may have been granted, so the locker releases it in the background.
/// backend.expect_release().times(1).returning(|_, _| Ok(Release::NotHeld));
///
/// let error = Locker::new(backend).try_acquire("job").await.unwrap_err();
/// assert_eq!(error.effect(), Effect::Unknown);
/// # });
/// ```
///
/// # Panics
///
/// Panics on drop if an expected call was not made, or if a call has panicked, even in a background
/// task of a [`Locker`](leasehold::Locker). That covers an unexpected call, and a failed assertion
/// in an expectation. A locker drops the mock along with its last clone or guard, so make sure that
/// no task still holds one when the test ends.
#[derive(Debug, Default)]
pub struct MockLockBackend {
    /// The expectations while the test sets them.
    draft: Mutex<Expectations>,
    /// The same from their first use on, with defaults behind them.
    expectations: OnceLock<Expectations>,
    /// The runtime from the expectations, adapted for mocks.
    runtime: OnceLock<Runtime>,
    /// The message of the first call that panicked.
    first_panic: Mutex<Option<String>>,
}

impl MockLockBackend {
    /// Creates a mock with no expectations.
    ///
    /// Unless you set expectations for its runtime and capabilities, this is equivalent to calling
    /// [`on`](Self::on) with tokio's runtime.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a mock that uses `runtime` and expects no operations yet.
    ///
    /// It declares every capability except revocation, batching and downgrades.
    #[must_use]
    pub fn on(runtime: Runtime) -> Self {
        let mut mock = Self::new();
        expect_accessors(&mut mock, runtime);
        mock
    }

    /// Mockall takes the first expectation that matches, so the defaults are added last.
    fn expectations(&self) -> &Expectations {
        self.expectations.get_or_init(|| {
            let mut draft = self.draft.lock();
            expect_accessors(&mut draft, Runtime::tokio());
            std::mem::take(&mut draft)
        })
    }

    fn call<'a, T>(&'a self, call: impl FnOnce(&'a Expectations) -> T) -> T {
        self.noting(catch_unwind(AssertUnwindSafe(|| call(self.expectations()))))
    }

    async fn answer<T>(&self, answer: impl Future<Output = T> + Send) -> T {
        self.noting(AssertUnwindSafe(answer).catch_unwind().await)
    }

    /// Keeps the panic of a call until the mock is dropped, because the caller may catch it, as
    /// background tasks do.
    fn noting<T>(&self, answer: std::result::Result<T, Box<dyn Any + Send>>) -> T {
        answer.unwrap_or_else(|panic| {
            let message = panic_message(&*panic).unwrap_or_else(|| "a call panicked".to_owned());
            self.first_panic.lock().get_or_insert(message);
            resume_unwind(panic)
        })
    }
}

fn expect_accessors(mock: &mut Expectations, runtime: Runtime) {
    let all = Capabilities::new(Duration::ZERO).with_all(Capability::ALL.iter().copied());
    let capabilities =
        all.without(Capability::Admin).without(Capability::Batch).without(Capability::Downgrade);
    mock.expect_capabilities().return_const(capabilities);
    mock.expect_runtime().return_const(runtime);
    mock.expect_batch().returning(|| None);
    mock.expect_admin().returning(|| None);
    mock.expect_downgrader().returning(|| None);
}

impl Drop for MockLockBackend {
    /// Repeats the first panic of a call. Mockall itself checks whether the expected calls came.
    fn drop(&mut self) {
        let first = self.first_panic.get_mut();
        if let Some(message) = first.take().filter(|_| !std::thread::panicking()) {
            panic!("{message}");
        }
    }
}

impl Deref for MockLockBackend {
    type Target = Expectations;

    fn deref(&self) -> &Expectations {
        self.expectations()
    }
}

impl DerefMut for MockLockBackend {
    fn deref_mut(&mut self) -> &mut Expectations {
        let draft = self.draft.get_mut();
        self.expectations.get_mut().unwrap_or(draft)
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for MockLockBackend {
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        self.answer(self.expectations().try_acquire(request)).await
    }

    async fn acquire(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire> {
        self.answer(self.expectations().acquire(request, deadline)).await
    }

    async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.answer(self.expectations().extend(key, id, ttl)).await
    }

    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
        self.answer(self.expectations().release(key, id)).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        self.answer(self.expectations().inspect(key)).await
    }

    async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
        Ok(KeySummary::from(&self.inspect(key).await?))
    }

    fn capabilities(&self) -> Capabilities {
        self.call(LockBackend::capabilities)
    }

    fn runtime(&self) -> &Runtime {
        let expected = || self.call(|mock| mock.runtime().clone());
        self.runtime.get_or_init(|| expected().for_mocks())
    }

    fn batch(&self) -> Option<&dyn BatchBackend> {
        self.call(|mock| mock.batch())
    }

    fn admin(&self) -> Option<&dyn AdminBackend> {
        self.call(|mock| mock.admin())
    }

    fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
        self.call(|mock| mock.downgrader())
    }

    async fn check_health(&self) -> Result<HealthReport> {
        HealthReport::of(self).await
    }

    fn fence_name(&self, key: &LockKey) -> String {
        key.as_str().to_owned()
    }

    fn first_connection(&self) -> Option<Connecting<'_>> {
        None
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
        None
    }
}
