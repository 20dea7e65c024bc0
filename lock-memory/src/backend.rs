//! The backend: the state machine behind the traits.

use std::{
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use leasehold::{
    Acquire, AcquireRequest, AdminBackend, BatchBackend, Capabilities, Capability, Connecting,
    Downgrade, DowngradeBackend, Error, ExtendRequest, Extension, FencingToken, HandoverBackend,
    HealthReport, KeyPage, KeyState, KeySummary, LeaseId, ListRequest, LockBackend, LockKey, Raise,
    Release, Result, Resume, ResumeRequest, RevocationListener, RevocationListeners, Revoked,
    Runtime, Timestamp, TryAcquire, Ttl, VirtualClock, VotingBackend, poll_acquire,
};

use crate::{
    keys::Keys,
    list,
    state::{self, Refusal, Retention, State, WakeUp},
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
/// one poll.
#[derive(Clone)]
pub struct MemoryBackend(Arc<Shared>);

/// What the clones of a backend share.
struct Shared {
    runtime: Runtime,
    keys: Keys,
    revocation_listeners: RevocationListeners,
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
        let keys = Keys::new(retention);
        let revocation_listeners = RevocationListeners::default();
        Self(Arc::new(Shared { runtime, keys, revocation_listeners }))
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
    /// but no waiters. Later operations on one backend do not affect the other.
    ///
    /// For tests of a failover to a replica that lacks the last writes.
    #[must_use]
    pub fn fork(&self) -> Self {
        let Shared { runtime, keys, .. } = &*self.0;
        let revocation_listeners = RevocationListeners::default();
        Self(Arc::new(Shared { runtime: runtime.clone(), keys: keys.copy(), revocation_listeners }))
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
        self.0.keys.len()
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
            .field("runtime", &self.0.runtime)
            .field("keys", &self.keys())
            .finish_non_exhaustive()
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for MemoryBackend {
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        let Shared { runtime, keys, .. } = &*self.0;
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
        if request.keys().len() > 1 {
            return poll_acquire(self, request, deadline).await;
        }
        let Shared { runtime, keys, .. } = &*self.0;
        Wait::new(keys, runtime.clock(), request, deadline).await
    }

    async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        let Shared { runtime, keys, .. } = &*self.0;
        let extension = keys.with_existing(runtime.clock(), key, |entry, now| {
            let (extension, wake_ups) = entry.state.extend(now, id, ttl);
            (extension, entry.waiters.wakers(&entry.state, &wake_ups))
        });
        Ok(extension.unwrap_or(Extension::Lost))
    }

    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
        let Shared { runtime, keys, .. } = &*self.0;
        Ok(keys.with(runtime.clock(), key, |entry, now| {
            let (outcome, wake_ups) = entry.state.release(now, id);
            let mut wakers = entry.waiters.wakers(&entry.state, &wake_ups);
            entry.waiters.add_wakers_of(id, &mut wakers);
            (outcome, wakers)
        }))
    }

    async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        let Shared { runtime, keys, .. } = &*self.0;
        let state = keys.with_existing(runtime.clock(), key, |entry, now| {
            (entry.state.inspect(now), Wakers::default())
        });
        Ok(state.unwrap_or_default())
    }

    async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
        let Shared { runtime, keys, .. } = &*self.0;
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
        &self.0.runtime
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
        Ok(HealthReport::new(Duration::ZERO, Duration::ZERO))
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
        _deadline: Timestamp,
    ) -> Vec<Result<Extension>> {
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
        let Shared { runtime, keys, .. } = &*self.0;
        let revoked = keys.with_existing(runtime.clock(), key, |entry, now| {
            let (revoked, wake_ups) = entry.state.revoke(now);
            (revoked, entry.waiters.wakers(&entry.state, &wake_ups))
        });
        let revoked = revoked.unwrap_or_default();
        for id in &revoked {
            self.0.revocation_listeners.notify_revoked_on(*id, key);
        }
        Ok(Revoked { leases: revoked.len() })
    }

    /// Lists the keys in order, each once. Every page but the last has as many keys as the request
    /// asks for.
    async fn list(&self, request: &ListRequest) -> Result<KeyPage> {
        let Shared { runtime, keys, .. } = &*self.0;
        Ok(list::list(keys, runtime.clock(), request))
    }

    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        self.0.revocation_listeners.add(listener);
    }
}

#[async_trait]
impl DowngradeBackend for MemoryBackend {
    async fn downgrade(&self, key: &LockKey, id: LeaseId) -> Result<Downgrade> {
        self.reduce_lease(key, |state, now| state.downgrade(now, id))
    }

    async fn keep_permits(&self, key: &LockKey, id: LeaseId, permits: u32) -> Result<Downgrade> {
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
        let Shared { runtime, keys, .. } = &*self.0;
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
        let Shared { runtime, keys, .. } = &*self.0;
        let outcome = keys.with_existing(runtime.clock(), key, |entry, now| {
            (entry.state.raise(now, id, token), Wakers::default())
        });
        Ok(outcome.unwrap_or(Raise::Lost))
    }
}

#[async_trait]
impl HandoverBackend for MemoryBackend {
    async fn detach(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.extend(key, id, ttl).await
    }

    async fn resume(&self, request: &ResumeRequest) -> Result<Resume> {
        let (Shared { runtime, keys, .. }, key) = (&*self.0, request.to().key());
        let outcome = keys.with_existing(runtime.clock(), key, |entry, now| {
            (entry.state.take_over(now, request), entry.waiters.wakers(&entry.state, &[]))
        });
        outcome
            .unwrap_or(Ok(Resume::Lost))
            .map_err(|refusal| Error::from(refusal).with_operation("resume").with_key(key))
    }
}
