//! One request, built step by step.

use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};

use super::{
    Guard, Typed,
    acquiring::{Acquisition, SingleTry},
    core::Core,
    options::Options,
    sent::Sent,
};
use crate::{
    Backoff, Capability, Error, Handover, LeaseId, Limit, LockBackend, LockKey, Mode, Result,
    Runtime, Timestamp, Ttl,
    backend::{AcquireRequest, ResumeRequest},
    lease::{KeepAlive, Terms, record::Record},
};

/// A request for a lock. Its methods set what differs from the defaults of the
/// [`Config`](crate::Config); then it is awaited. Nothing is checked or sent before. The request is
/// a future that owns all it needs: it can be spawned, joined with others, or given a tracing span.
///
/// Most work needs [`keep_alive`](Self::keep_alive), without which the lease by default ends after
/// its ttl, and [`with`](Self::with), which stops the work if the lease is lost.
///
/// `T` is what it locks: a key, several keys, or a key within a
/// [`ReentrantScope`](crate::ReentrantScope).
#[must_use = "a request does nothing until it is awaited"]
pub struct LockRequest<B: ?Sized = dyn LockBackend, T = LockKey> {
    pub(super) core: Arc<Core>,
    /// What to lock. An error here, such as that of a bad key, is returned when the request is
    /// awaited.
    target: Result<T>,
    options: Options,
    pub(super) sent: Sent,
    backend: Typed<B>,
}

/// A request for several keys.
pub(crate) type SeveralRequest = LockRequest<dyn LockBackend, Vec<LockKey>>;

impl<B: ?Sized, T> LockRequest<B, T> {
    pub(super) const fn new(core: Arc<Core>, target: Result<T>) -> Self {
        Self { core, target, options: Options::new(), sent: Sent::not_yet(), backend: PhantomData }
    }

    /// Renews the lease until its guard is gone.
    ///
    /// A task of the locker renews it. With a server, that task is on a
    /// [thread of its own](Runtime::background), so work that blocks keeps its lease, and so does
    /// work that hangs: bound that with [`max_lifetime`](Self::max_lifetime). In memory, and with
    /// [`Runtime::tokio`], the task is on the executor that used the locker first, where one
    /// blocked thread can stop all renewals.
    pub const fn keep_alive(mut self) -> Self {
        self.options.keep_alive = Some(true);
        self
    }

    /// How long the lease lasts from its grant. The ttl must be above the drift allowance, and at
    /// most the configuration's `max_ttl`. For long work, keep it short and use `keep_alive`: a ttl
    /// above 60 s doubles what a lock costs a Redis.
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.options.ttl = Some(ttl);
        self
    }

    /// How long to wait at the most; zero is fail-fast, `Duration::MAX` is for ever. By default the
    /// configuration's `wait` applies, but an exclusive request with a [`min_hold`](Self::min_hold)
    /// is tried once.
    ///
    /// The request also waits while the server can't be reached. After an error that
    /// [`is_retryable`](crate::Error::is_retryable), another try may succeed. If the caller's task
    /// is paused until a grant has run out, the request asks again while it has time left.
    pub const fn wait(mut self, wait: Duration) -> Self {
        self.options.wait = Some(wait);
        self
    }

    /// Fails at once if the key is held, or if others wait for it.
    pub const fn fail_fast(self) -> Self {
        self.wait(Duration::ZERO)
    }

    /// Waits for as long as it takes.
    pub const fn wait_forever(self) -> Self {
        self.wait(Duration::MAX)
    }

    /// How the lease shares its key; by default exclusive.
    pub const fn mode(mut self, mode: Mode) -> Self {
        self.options.mode = mode;
        self
    }

    /// How many permits of a shared lease; by default 1.
    pub const fn permits(mut self, permits: u32) -> Self {
        self.options.permits = permits;
        self
    }

    /// How many permits of the backend one permit takes: many for a resizable semaphore,
    /// otherwise 1.
    pub(crate) const fn per_permit(mut self, per_permit: u32) -> Self {
        self.options.per_permit = per_permit;
        self
    }

    /// Keeps the key taken until this long after the grant, even if the holder releases it earlier.
    /// This is for jobs that must not run twice in a period, even if the clocks of their hosts
    /// differ. The minimum hold may be longer than the ttl and `max_ttl`, and is 30 days at most.
    /// If the holder crashes, the key comes free after its ttl, and another process can do the job.
    ///
    /// An exclusive request with a minimum hold fails at once if the key is held, unless
    /// [`wait`](Self::wait) is set: a process that waited for the end of the hold would do the job
    /// again. Permits and read locks wait as usual. So a semaphore of 5 whose permits have a
    /// minimum hold of a second is a rate limit of 5 a second.
    ///
    /// An exclusive request that does not wait for the key still waits for one answer, so that a
    /// restart of the server skips no job: for the configuration's `wait`, and at most for half of
    /// the hold.
    ///
    /// The hold takes effect with the release. To keep the key also if that is lost, set a
    /// [`ttl`](Self::ttl) as long as the hold. For a periodic job, prefer
    /// [`Locker::job`](crate::Locker::job), which needs no long ttl.
    pub const fn min_hold(mut self, min_hold: Duration) -> Self {
        self.options.min_hold = min_hold;
        self
    }

    /// What this holder calls itself, for people to read.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.options.label = Some(label.into());
        self
    }

    /// Counts this lock under this name in the metrics `leasehold_family_acquisitions_total` and
    /// `leasehold_family_leases`, too. Use one name for many locks, such as all orders, and never a
    /// key: each name is another time series.
    pub const fn family(mut self, name: &'static str) -> Self {
        self.options.family = Some(name);
        self
    }

    /// Does not renew the lease, whatever the configuration says.
    pub const fn without_keep_alive(mut self) -> Self {
        self.options.keep_alive = Some(false);
        self
    }

    /// Stops renewing the lease once it is this old. That limits how long a stuck holder keeps the
    /// key. It is no time limit for the work: the lease then lasts for up to one more ttl.
    pub const fn max_lifetime(mut self, lifetime: Duration) -> Self {
        self.options.max_lifetime = Some(lifetime);
        self
    }

    /// Waits by polling with this policy instead of in the backend's queue.
    pub const fn backoff(mut self, policy: Backoff) -> Self {
        self.options.backoff = Some(policy);
        self
    }

    /// Takes the lease of `handover` over, in place of waiting for the key.
    pub(super) fn resuming(mut self, handover: Handover) -> Self {
        self.options.resumes = Some(Box::new(handover));
        self
    }

    /// Asks for one permit of a semaphore with this limit, unless [`permits`](Self::permits) says
    /// how many.
    pub(crate) fn one_of(self, limit: Result<Limit>) -> Self {
        match limit {
            Ok(limit) => self.mode(Mode::Shared { limit }),
            Err(error) => self.map_target(|_| Err(error)),
        }
    }

    /// The same request for another target.
    pub(crate) fn map_target<U>(
        self,
        convert: impl FnOnce(Result<T>) -> Result<U>,
    ) -> LockRequest<B, U> {
        LockRequest {
            core: self.core,
            target: convert(self.target),
            options: self.options,
            sent: Sent::not_yet(),
            backend: PhantomData,
        }
    }

    /// The same request with another label for its backend.
    pub(crate) fn retype<C: ?Sized>(self) -> LockRequest<C, T> {
        let Self { core, target, options, .. } = self;
        LockRequest { core, target, options, sent: Sent::not_yet(), backend: PhantomData }
    }

    /// What to lock, or why it can't be locked.
    pub(crate) fn target(&self) -> Result<&T> {
        self.target.as_ref().map_err(Clone::clone)
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        self.core.runtime()
    }

    /// The mode of the lease, and how many permits it takes.
    pub(crate) const fn share(&self) -> (Mode, u32) {
        (self.options.mode, self.options.permits)
    }

    /// The minimum hold; zero if there is none.
    pub(crate) const fn minimum_hold(&self) -> Duration {
        self.options.min_hold
    }

    /// The ttl that was set, or that of the configuration.
    pub(crate) fn effective_ttl(&self) -> Duration {
        self.options.effective_ttl(self.core.config())
    }

    /// How a lease of this ttl will be renewed, if it will.
    pub(crate) fn renewals(&self, ttl: Ttl) -> Option<KeepAlive> {
        self.options.renewals(self.core.config(), ttl, self.core.detects_silence)
    }

    /// When the wait is over.
    pub(crate) fn deadline(&self) -> Timestamp {
        self.core.runtime().now() + self.options.effective_wait(self.core.config())
    }

    /// For a request that waits in several steps: gives an error the whole time since this call.
    pub(crate) fn time_wait(&self) -> impl Fn(Error) -> Error + use<B, T> {
        let runtime = self.runtime().clone();
        let waits = !self.options.effective_wait(self.core.config()).is_zero();
        let started = runtime.now();
        move |error| if waits { error.after_wait(runtime.now().since(started)) } else { error }
    }

    /// Fails if a [`wait`](Self::wait) above zero is set: a single try does not wait.
    pub(crate) fn refuse_wait(&self) -> Result<()> {
        self.options.refuse_wait()
    }

    /// Checks the target and all settings. `request` makes the backend's request, which is not sent
    /// yet.
    fn check(
        self,
        request: impl FnOnce(T, LeaseId, Ttl) -> Result<AcquireRequest>,
    ) -> Result<CheckedRequest> {
        let started = self.core.runtime().now();
        let Self { core, target, options, .. } = self;
        let config = core.config();
        let target = target?;

        let deadline = started + options.effective_wait(config);
        let ttl = options.ttl.map_or(Ok(config.ttl()), |ttl| config.checked_ttl(ttl))?;
        let keep_alive = options.renewals(config, ttl, core.detects_silence);

        let holder = match &options.label {
            Some(label) => config.holder().clone().with_label(label)?,
            None => config.holder().clone(),
        };
        let request = request(target, core.runtime().lease_id(), ttl)?
            .with_mode(options.mode, options.permits)?
            .with_min_hold(options.effective_min_hold())?
            .with_holder(holder)
            .with_single_use_id();
        let resumes = match &options.resumes {
            Some(handover) => Some(Box::new(ResumeRequest::new(handover.id(), request.clone())?)),
            None => None,
        };

        let terms = Terms {
            ttl,
            drift: config.drift(),
            expiring_before: config.expiring_before(ttl),
            keep_alive,
        };
        let backoff = options.backoff.or_else(|| config.backoff().copied()).map(Box::new);
        let record = Arc::new(Record::new(request, terms, options.family, options.per_permit));
        Ok(CheckedRequest { core, record, started, deadline, backoff, resumes })
    }
}

impl SeveralRequest {
    fn checked(self) -> Result<CheckedRequest> {
        self.check(AcquireRequest::for_keys)
    }

    /// Whether the backend can take all the keys in one step.
    pub(crate) fn can_take_together(&self) -> bool {
        self.core.backend().capabilities().has(Capability::SeveralKeys)
    }

    /// Whether the request may take some of the keys first, and then wait in the queues of the
    /// others.
    pub(crate) fn waits_in_turn(&self) -> bool {
        let polls = self.options.backoff.is_some() || self.core.config().backoff().is_some();
        // A key with a minimum hold can't be given back at once.
        !polls
            && self.options.min_hold.is_zero()
            && self.core.backend().capabilities().has(Capability::Queue)
            && self.deadline() > self.core.runtime().now()
    }

    /// Waits for all keys as one lease.
    pub(crate) async fn acquire_together(self) -> Result<Guard> {
        self.checked()?.acquire().await
    }

    /// Tries all keys as one lease.
    pub(crate) async fn try_together(self) -> Result<Option<Guard>> {
        self.refuse_wait()?;
        self.checked()?.try_acquire().await
    }
}

impl<B: ?Sized> LockRequest<B> {
    /// Waits for the lock. Awaiting the request does the same. The guard does not stop your work if
    /// the lease is lost, so end it with [`finish`](Guard::finish), which reports that.
    ///
    /// # Errors
    /// [`Contended`](crate::ErrorKind::Contended) if somebody else had the key for all of the wait,
    /// with who it was; [`Unavailable`](crate::ErrorKind::Unavailable) if the server was in
    /// quarantine after a restart for all of the wait, and granted nothing;
    /// [`Invalid`](crate::ErrorKind::Invalid) for a bad argument, before anything is sent;
    /// [`Closed`](crate::ErrorKind::Closed) after a shutdown; or the backend failed.
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    pub async fn acquire(self) -> Result<Guard<B>> {
        let acquisition = self.retype().acquisition()?;
        acquisition.await.map(Guard::retype)
    }

    /// Tries once: `None` if the key is held, or if others wait for it. The error of a
    /// [`fail_fast`](Self::fail_fast) request says which.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire), without the timeout; and
    /// [`Invalid`](crate::ErrorKind::Invalid) if a [`wait`](Self::wait) was set: a single try does
    /// not wait.
    ///
    /// # Cancellation safety
    /// Nothing stays behind.
    pub async fn try_acquire(self) -> Result<Option<Guard<B>>> {
        let single_try = self.retype().single_try()?;
        Ok(single_try.await?.map(Guard::retype))
    }
}

impl LockRequest {
    fn checked(self) -> Result<CheckedRequest> {
        self.check(|key, id, ttl| Ok(AcquireRequest::new(key, id, ttl)))
    }

    pub(super) fn acquisition(self) -> Result<Acquisition> {
        Ok(self.checked()?.acquire())
    }

    fn single_try(self) -> Result<SingleTry> {
        self.refuse_wait()?;
        Ok(self.checked()?.try_acquire())
    }
}

/// A request whose settings were checked. Nothing was sent yet.
pub(super) struct CheckedRequest {
    pub(super) core: Arc<Core>,
    /// The record of the lease to come. The keeper, which renews leases, does not have it yet.
    pub(super) record: Arc<Record>,
    /// An instant before anything is sent.
    pub(super) started: Timestamp,
    /// When the wait ends. If this is `started`, the request is tried once.
    pub(super) deadline: Timestamp,
    /// Boxed, as is `resumes`: both are rare, and a future has several copies of this struct.
    pub(super) backoff: Option<Box<Backoff>>,
    /// What to send instead of an acquire, if the lease is handed over.
    pub(super) resumes: Option<Box<ResumeRequest>>,
}

impl<B: ?Sized, T: Clone> Clone for LockRequest<B, T> {
    fn clone(&self) -> Self {
        Self {
            core: Arc::clone(&self.core),
            target: self.target.clone(),
            options: self.options.clone(),
            sent: Sent::not_yet(),
            backend: PhantomData,
        }
    }
}

impl<B: ?Sized, T: fmt::Debug> fmt::Debug for LockRequest<B, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockRequest").field("target", &self.target).finish_non_exhaustive()
    }
}
