//! The backend: the state machine behind the traits.

use std::{
    fmt,
    pin::Pin,
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use leasehold::{
    Acquire, AcquireRequest, AdminBackend, BatchBackend, Capabilities, Capability, Connecting,
    Downgrade, DowngradeBackend, Effect, Error, ExtendRequest, Extension, FencingToken,
    HandoverBackend, HealthReport, IntoLockKey, KeyPage, KeyState, KeySummary, LeaseId,
    ListRequest, LockBackend, LockKey, Raise, Release, Result, Resume, ResumeRequest,
    RevocationListener, RevocationListeners, Revoked, Runtime, Timestamp, TryAcquire, Ttl,
    VirtualClock, VotingBackend, poll_acquire,
};

use crate::{
    keys::Keys,
    list,
    state::{self, Refusal, Retention, State, WakeUp},
    switches::{Call, Switches},
    wait::Wait,
    waiters::Wakers,
};

/// A backend that keeps its leases in this process: for programs of one process, and for tests.
///
/// Cloning is cheap, and clones are the same backend.
///
/// # Guarantees
/// This backend does all that [`LockBackend`] specifies, except the order of requests for several
/// keys. Expiry is exact: a lease is dead at the very instant of its end. The operation that frees
/// a key grants it to the next waiter before it returns. When a lease expires, the first waiter
/// wakes up by its own timer, and is granted the key. No task is spawned. Tokens grow for as long
/// as the backend lives. A new backend starts with small ones.
///
/// # Not guaranteed
/// [`acquire`](LockBackend::acquire) of *several* keys does not wait in their queues. It tries
/// again with jittered backoff, and takes all keys or none. Waiters for one of the keys may
/// overtake it, so guarantee G6 (order) does not hold for it.
///
/// # Cancellation safety
/// A dropped [`acquire`](LockBackend::acquire) leaves its queue before the drop returns. If it had
/// just been granted the key, it releases the lease, whatever its minimum hold, and the next waiter
/// gets the key. The id of a dropped acquire can't be used again. Every other operation is done in
/// one poll, unless a [latency](Self::set_latency) is set.
#[derive(Clone)]
pub struct MemoryBackend {
    shared: Arc<Shared>,
    /// Whether this handle does the work of a call that has passed the switches.
    behind_switches: bool,
}

/// What the clones of a backend share.
struct Shared {
    runtime: Runtime,
    keys: Keys,
    revocation_listeners: RevocationListeners,
    switches: Switches,
}

/// If a switch is in use, returns from the method with what the switches make of this call.
macro_rules! switched {
    ($self:ident.$operation:ident($($argument:expr),*), $keys:expr) => {
        if $self.is_switched() {
            let work = |_| async { $self.behind_switches().$operation($($argument),*).await };
            return $self.switched(stringify!($operation), $keys, work).await;
        }
    };
}

impl MemoryBackend {
    /// A backend on tokio's time, which tests can pause. Under paused time, call
    /// `tokio::time::sleep`, not `tokio::time::advance`: `advance` skips the renewals of leases
    /// with keep-alive, so that they are lost.
    #[must_use]
    pub fn new() -> Self {
        Self::with_runtime(Runtime::tokio())
    }

    /// A backend that takes its time and randomness from this runtime. It spawns no tasks, so any
    /// executor will do.
    #[must_use]
    pub fn with_runtime(runtime: Runtime) -> Self {
        Self::with_retention(runtime, Retention::default())
    }

    /// A backend with this [`Retention`], which says how long the ids of released leases and
    /// given-up requests are remembered.
    #[must_use]
    pub fn with_retention(runtime: Runtime, retention: Retention) -> Self {
        Self::with_keys(runtime, Keys::new(retention))
    }

    fn with_keys(runtime: Runtime, keys: Keys) -> Self {
        let (revocation_listeners, switches) = Default::default();
        let shared = Arc::new(Shared { runtime, keys, revocation_listeners, switches });
        Self { shared, behind_switches: false }
    }

    /// A backend and its clock, which moves only when you advance it. Two runs with the same seed
    /// behave the same.
    ///
    /// ```
    /// use std::time::Duration;
    /// use leasehold::{AcquireRequest, LockBackend, LockKey, Ttl};
    /// use leasehold_memory::MemoryBackend;
    ///
    /// # futures::executor::block_on(async {
    /// let (backend, clock) = MemoryBackend::manual(7);
    /// let key = LockKey::new("job")?;
    /// let ttl = Ttl::new(Duration::from_secs(30))?;
    /// let request = AcquireRequest::new(key.clone(), backend.runtime().lease_id(), ttl);
    ///
    /// backend.try_acquire(&request).await?;
    /// assert!(backend.inspect(&key).await?.is_locked());
    /// clock.advance(ttl.get()).await;
    /// assert!(!backend.inspect(&key).await?.is_locked());
    /// # Ok::<(), leasehold::Error>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn manual(seed: u64) -> (Self, VirtualClock) {
        let (runtime, clock) = Runtime::manual(seed);
        (Self::with_runtime(runtime), clock)
    }

    /// Another backend with a copy of this one's state: the same leases, tokens and given-up ids,
    /// but no waiters or switches. Later operations on one backend do not affect the other.
    ///
    /// For tests of a failover to a replica that lacks the last writes.
    #[must_use]
    pub fn fork(&self) -> Self {
        let Shared { runtime, keys, .. } = &*self.shared;
        Self::with_keys(runtime.clone(), keys.copy())
    }

    /// The former name of [`fork`](Self::fork): unlike a clone, a copy shares nothing.
    #[must_use]
    #[deprecated(note = "renamed to `fork`")]
    pub fn copy(&self) -> Self {
        self.fork()
    }

    /// How many keys the backend keeps in memory: those that are held, waited for, or were used not
    /// long ago. For tests and gauges.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.shared.keys.len()
    }

    /// For tests: ends the leases of this key now, as if they had run out, and returns how many
    /// there were. Unlike a revocation it notifies nobody: a holder learns of its loss at its next
    /// renewal or release.
    ///
    /// # Errors
    /// [`Invalid`](leasehold::ErrorKind::Invalid) if `key` is no valid key.
    pub fn expire(&self, key: impl IntoLockKey) -> Result<usize> {
        Ok(self.end_leases(&key.into_lock_key()?).len())
    }

    fn end_leases(&self, key: &LockKey) -> Vec<LeaseId> {
        let Shared { runtime, keys, .. } = &*self.shared;
        let ended = keys.with_existing(runtime.clock(), key, |entry, now| {
            let (ended, wake_ups) = entry.state.revoke(now);
            (ended, entry.waiters.wakers(&entry.state, &wake_ups))
        });
        ended.unwrap_or_default()
    }

    pub(crate) fn switches(&self) -> &Switches {
        &self.shared.switches
    }

    fn is_switched(&self) -> bool {
        self.switches().are_used() && !self.behind_switches
    }

    fn behind_switches(&self) -> Self {
        Self { behind_switches: true, ..self.clone() }
    }

    /// Boxed, so that the future of a call without switches stays small.
    #[cold]
    fn switched<'a, 'k, T: Send + 'a, F: Future<Output = Result<T>> + Send + 'a>(
        &'a self,
        operation: &'static str,
        keys: impl IntoIterator<Item = &'k LockKey>,
        work: impl FnOnce(bool) -> F + Send + 'a,
    ) -> Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>> {
        let call = Call { operation, keys: keys.into_iter().cloned().collect() };
        Box::pin(self.switches().pass(&self.shared.runtime, call, work))
    }
}

impl Default for MemoryBackend {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for MemoryBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryBackend")
            .field("runtime", &self.shared.runtime)
            .field("keys", &self.keys())
            .finish_non_exhaustive()
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for MemoryBackend {
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        switched!(self.try_acquire(request), request.keys());
        let Shared { runtime, keys, .. } = &*self.shared;
        let outcome = if request.keys().len() > 1 {
            keys.with_all(runtime.clock(), request.keys(), |states, now| {
                state::try_acquire_all(now, request, states)
            })
        } else {
            keys.with(runtime.clock(), request.key(), |entry, now| {
                let (outcome, wake_ups) = entry.state.try_acquire(now, request);
                (outcome, entry.waiters.wakers(&entry.state, &wake_ups))
            })
        };
        outcome.map_err(|refusal| {
            let error = Error::from(refusal).with_operation("try_acquire");
            error.with_key(request.key())
        })
    }

    async fn acquire(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire> {
        if self.is_switched() {
            let work = |fails| async move {
                let deadline = if fails { Timestamp::ORIGIN } else { deadline };
                self.behind_switches().acquire(request, deadline).await
            };
            return self.switched("acquire", request.keys(), work).await;
        }
        if request.keys().len() > 1 {
            return poll_acquire(self, request, deadline).await;
        }
        let Shared { runtime, keys, .. } = &*self.shared;
        let answer = Wait::new(keys, runtime.clock(), request, deadline).await;
        // The first switch may have been set during the wait.
        if self.is_switched()
            && let Some(error) = self.switches().outage(Effect::Unknown)
        {
            return Err(error.with_operation("acquire").with_key(request.key()));
        }
        answer
    }

    async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        switched!(self.extend(key, id, ttl), [key]);
        let Shared { runtime, keys, .. } = &*self.shared;
        let extension = keys.with_existing(runtime.clock(), key, |entry, now| {
            let (extension, wake_ups) = entry.state.extend(now, id, ttl);
            (extension, entry.waiters.wakers(&entry.state, &wake_ups))
        });
        Ok(extension.unwrap_or(Extension::Lost))
    }

    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
        switched!(self.release(key, id), [key]);
        let Shared { runtime, keys, .. } = &*self.shared;
        Ok(keys.with(runtime.clock(), key, |entry, now| {
            let (outcome, wake_ups) = entry.state.release(now, id);
            let mut wakers = entry.waiters.wakers(&entry.state, &wake_ups);
            entry.waiters.add_wakers_of(id, &mut wakers);
            (outcome, wakers)
        }))
    }

    async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        switched!(self.inspect(key), [key]);
        let Shared { runtime, keys, .. } = &*self.shared;
        let state = keys.with_existing(runtime.clock(), key, |entry, now| {
            (entry.state.inspect(now), Wakers::default())
        });
        Ok(state.unwrap_or_default())
    }

    async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
        switched!(self.summary(key), [key]);
        let Shared { runtime, keys, .. } = &*self.shared;
        let summary = keys.with_existing(runtime.clock(), key, |entry, now| {
            (entry.state.summary(now), Wakers::default())
        });
        Ok(summary.unwrap_or_default())
    }

    fn capabilities(&self) -> Capabilities {
        let expiry_resolution = Duration::ZERO;
        Capabilities::new(expiry_resolution).with_all([
            Capability::Queue,
            Capability::Shared,
            Capability::SeveralKeys,
            Capability::MinHold,
            Capability::Admin,
            Capability::Batch,
            Capability::Downgrade,
        ])
    }

    fn runtime(&self) -> &Runtime {
        &self.shared.runtime
    }

    fn batch(&self) -> Option<&dyn BatchBackend> {
        Some(self)
    }

    fn admin(&self) -> Option<&dyn AdminBackend> {
        Some(self)
    }

    fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
        Some(self)
    }

    async fn check_health(&self) -> Result<HealthReport> {
        switched!(self.check_health(), []);
        Ok(HealthReport::new(Duration::ZERO, Duration::ZERO))
    }

    fn fence_name(&self, key: &LockKey) -> String {
        key.as_str().to_owned()
    }

    fn first_connection(&self) -> Option<Connecting<'_>> {
        None
    }

    /// Does nothing: this backend keeps no list of possible holders.
    async fn sign_off(&self) {}

    fn voter(&self) -> Option<&dyn VotingBackend> {
        Some(self)
    }

    fn handover(&self) -> Option<&dyn HandoverBackend> {
        Some(self)
    }

    fn inner_backend(&self) -> Option<&dyn LockBackend> {
        None
    }
}

#[async_trait]
impl BatchBackend for MemoryBackend {
    async fn extend_many(
        &self,
        leases: &[ExtendRequest],
        deadline: Timestamp,
    ) -> Vec<Result<Extension>> {
        if self.is_switched() {
            let work = |_| async { Ok(self.behind_switches().extend_many(leases, deadline).await) };
            let keys = leases.iter().map(|lease| &lease.key);
            let answers = self.switched("extend_many", keys, work).await;
            return answers.unwrap_or_else(|error| vec![Err(error); leases.len()]);
        }
        let mut outcomes = Vec::with_capacity(leases.len());
        for lease in leases {
            outcomes.push(self.extend(&lease.key, lease.id, lease.ttl).await);
        }
        outcomes
    }
}

#[async_trait]
impl AdminBackend for MemoryBackend {
    async fn revoke(&self, key: &LockKey) -> Result<Revoked> {
        switched!(self.revoke(key), [key]);
        let revoked = self.end_leases(key);
        for id in &revoked {
            self.shared.revocation_listeners.notify_revoked_on(*id, key);
        }
        Ok(Revoked { leases: revoked.len() })
    }

    /// Lists the keys in order, each once. Every page but the last has as many keys as the request
    /// asks for.
    async fn list(&self, request: &ListRequest) -> Result<KeyPage> {
        switched!(self.list(request), []);
        let Shared { runtime, keys, .. } = &*self.shared;
        Ok(list::list(keys, runtime.clock(), request))
    }

    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        self.shared.revocation_listeners.add(listener);
    }
}

#[async_trait]
impl DowngradeBackend for MemoryBackend {
    async fn downgrade(&self, key: &LockKey, id: LeaseId) -> Result<Downgrade> {
        switched!(self.downgrade(key, id), [key]);
        self.reduce_lease(key, |state, now| state.downgrade(now, id))
    }

    async fn keep_permits(&self, key: &LockKey, id: LeaseId, permits: u32) -> Result<Downgrade> {
        switched!(self.keep_permits(key, id, permits), [key]);
        self.reduce_lease(key, |state, now| state.keep_permits(now, id, permits))
    }
}

impl MemoryBackend {
    /// Calls `change`, which lets a lease take less of the key, and wakes the waiters that are
    /// granted the rest.
    fn reduce_lease(
        &self,
        key: &LockKey,
        change: impl FnOnce(&mut State, Timestamp) -> (Result<Downgrade, Refusal>, Vec<WakeUp>),
    ) -> Result<Downgrade> {
        let Shared { runtime, keys, .. } = &*self.shared;
        let outcome = keys.with_existing(runtime.clock(), key, |entry, now| {
            let (outcome, wake_ups) = change(&mut entry.state, now);
            (outcome, entry.waiters.wakers(&entry.state, &wake_ups))
        });
        outcome
            .unwrap_or(Ok(Downgrade::Lost))
            .map_err(|refusal| Error::from(refusal).with_operation("downgrade").with_key(key))
    }
}

#[async_trait]
impl VotingBackend for MemoryBackend {
    /// Raises the fencing token of a lease.
    async fn raise(&self, key: &LockKey, id: LeaseId, token: FencingToken) -> Result<Raise> {
        switched!(self.raise(key, id, token), [key]);
        let Shared { runtime, keys, .. } = &*self.shared;
        let outcome = keys.with_existing(runtime.clock(), key, |entry, now| {
            (entry.state.raise(now, id, token), Wakers::default())
        });
        Ok(outcome.unwrap_or(Raise::Lost))
    }
}

#[async_trait]
impl HandoverBackend for MemoryBackend {
    async fn detach(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        switched!(self.detach(key, id, ttl), [key]);
        self.extend(key, id, ttl).await
    }

    async fn resume(&self, request: &ResumeRequest) -> Result<Resume> {
        switched!(self.resume(request), request.to().keys());
        let (Shared { runtime, keys, .. }, key) = (&*self.shared, request.to().key());
        let outcome = keys.with_existing(runtime.clock(), key, |entry, now| {
            (entry.state.take_over(now, request), entry.waiters.wakers(&entry.state, &[]))
        });
        outcome
            .unwrap_or(Ok(Resume::Lost))
            .map_err(|refusal| Error::from(refusal).with_operation("resume").with_key(key))
    }
}
