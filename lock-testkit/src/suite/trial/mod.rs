//! [`Trial`], the context in which a conformance case runs.
//!
//! This file sets it up and builds requests. The helpers that cases call are in `operations`
//! (single calls and assertions), `waiting` (pending acquires) and `time` (TTLs and the clock).

mod clients;
mod operations;
mod process;
mod time;
mod timed;
mod waiting;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use leasehold::{
    __internal::Mutex,
    Capability, Holder, LeaseId, Limit, LockBackend, LockKey, Mode, Result, Ttl,
    backend::{AcquireRequest, Grant},
    runtime::OsEntropy,
};

use self::clients::TwoClients;
use super::{Running, TestTime, fixture::Restart};
use crate::suite::generate::MAX_POLL_INTERVAL;

pub(crate) use time::{LONG_TTL, MAX_TRANSIT, Moment, is_simulated};
pub(crate) use timed::TimedMachine;
pub(crate) use waiting::AcquireTask;

/// More leases, waiters or keys than a backend is likely to process in one batch or page.
pub(crate) const MANY: usize = 131;

/// One run of one case: the backend under test, its clock, and a private key namespace.
pub(crate) struct Trial {
    /// All clients as one backend.
    pub(crate) backend: Arc<dyn LockBackend>,
    /// The first client, and the second if there is one.
    pub(crate) clients: Vec<Arc<dyn LockBackend>>,
    /// The concrete type behind `backend`, if there are two clients.
    router: Option<Arc<TwoClients>>,
    time: TestTime,
    has_simulated_time: bool,
    timeout: Duration,
    max_ttl: Ttl,
    long_ttl: Ttl,
    /// A random part of every key.
    namespace: LeaseId,
    holder_count: AtomicU32,
    moment_count: AtomicU64,
    /// Has an extra strong reference for each spawned task that is currently being polled.
    active_polls: Arc<()>,
    /// How soon a waiter of another client should be woken; `None` if there is only one client.
    wake_up_limit: Option<Duration>,
    /// Whether the fixture excuses the case if the backend is too slow for it.
    pub(super) may_be_slow: bool,
    /// The prerequisite that the fixture lacks, if the case turned out not to apply.
    pub(crate) missing_prerequisite: OnceLock<&'static str>,
    has_restarted: AtomicBool,
    /// Declared last so that it is dropped last, because it may own the server.
    restart: Option<Arc<Mutex<Restart>>>,
}

/// A lease that a case holds.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    pub(crate) key: LockKey,
    pub(crate) id: LeaseId,
    pub(crate) grant: Grant,
}

impl Trial {
    pub(crate) fn new<B: LockBackend>(running: Running<B>) -> Self {
        let max_ttl = running.backend.capabilities().longest_ttl().unwrap_or(Ttl::MAX);
        let long_ttl = time::long_ttl_for(&running.backend.capabilities());

        let timeout = running.timeout.unwrap_or(match running.time {
            // Short enough that the expiry of a long lease is not mistaken for a wake-up.
            TestTime::Real => long_ttl.get() / 2,
            TestTime::Virtual(_) if running.backend.capabilities().has(Capability::Queue) => {
                Duration::ZERO
            }
            TestTime::Virtual(_) => MAX_POLL_INTERVAL,
        });
        let wake_up_limit = running.timeout.unwrap_or(Duration::from_millis(250));
        let wake_up_limit = running.second.as_ref().map(|_| wake_up_limit);

        let first: Arc<dyn LockBackend> = Arc::new(running.backend);
        let clients = [Arc::clone(&first)].into_iter().chain(running.second.clone()).collect();
        let router =
            running.second.map(|second| Arc::new(TwoClients::new(Arc::clone(&first), second)));

        Self {
            has_simulated_time: is_simulated(first.runtime().clock()),
            backend: router.clone().map_or(first, |router| router as _),
            clients,
            router,
            wake_up_limit,
            restart: running.restart.map(|restart| Arc::new(Mutex::new(restart))),
            time: running.time,
            timeout,
            max_ttl,
            long_ttl,
            // Random even if the backend is seeded, because a shared server may hold the keys of
            // other runs.
            namespace: LeaseId::random(&OsEntropy),
            holder_count: AtomicU32::new(0),
            active_polls: Arc::default(),
            moment_count: AtomicU64::new(0),
            may_be_slow: false,
            missing_prerequisite: OnceLock::new(),
            has_restarted: AtomicBool::new(false),
        }
    }

    pub(crate) fn has(&self, capability: Capability) -> bool {
        self.backend.capabilities().has(capability)
    }

    /// Returns `value`. If it is `None`, marks the case as not applicable for lack of `what`.
    pub(crate) fn require<T>(&self, what: &'static str, value: Option<T>) -> Option<T> {
        if value.is_none() {
            self.missing_prerequisite.get_or_init(|| what);
        }
        value
    }

    /// Returns whether there is a second client, and otherwise marks the case as not applicable.
    pub(crate) fn require_second_client(&self) -> bool {
        self.require("a second client", self.wake_up_limit).is_some()
    }

    /// Returns whether the same client owns both ids.
    pub(crate) fn share_client(&self, id: LeaseId, other: LeaseId) -> bool {
        self.router.as_ref().is_none_or(|router| router.owner(id) == router.owner(other))
    }

    /// Assigns `id` to the client that does not own `other`.
    pub(crate) fn assign_to_other_client(&self, id: LeaseId, other: LeaseId) {
        if let Some(router) = &self.router {
            router.separate(id, other);
        }
    }

    /// Returns the second client, and sends all further calls of [`backend`](Self::backend) to the
    /// first. If there is no second client, the case does not apply.
    pub(crate) fn take_second_client(&self) -> Option<Arc<dyn LockBackend>> {
        self.require("a second client", self.router.as_ref())?.use_first_only();
        self.clients.get(1).cloned()
    }

    /// Returns whether the server can be restarted, and otherwise marks the case as not applicable.
    pub(crate) fn require_restart(&self) -> bool {
        self.require("a restart", self.restart.as_ref()).is_some()
    }

    /// Crashes and restarts the server. Does nothing if the fixture has no restart function.
    pub(crate) async fn restart(&self) {
        let Some(restart) = self.restart.clone() else { return };
        self.has_restarted.store(true, Ordering::Relaxed);

        let restart = move || restart.lock()();
        let restarted = if self.has_simulated_time {
            // Block instead of awaiting, or the simulated clock would jump to its next timer.
            let tokio = tokio::runtime::Handle::current();
            let within_tokio = move || {
                let _entered = tokio.enter();
                restart();
            };
            thread::spawn(within_tokio).join().is_ok()
        } else {
            // Keep the runtime running, so that the clients notice the crash.
            tokio::task::spawn_blocking(restart).await.is_ok()
        };

        assert!(restarted, "the restart failed");
    }

    /// Returns whether the server has restarted, after which calls may hit a broken connection.
    pub(crate) fn has_restarted(&self) -> bool {
        self.has_restarted.load(Ordering::Relaxed)
    }

    /// Makes a call. If the server has restarted, retries it until the client has reconnected.
    pub(crate) async fn retry_after_restart<T: Send, F: Future<Output = Result<T>> + Send>(
        &self,
        call: impl Fn() -> F + Send,
    ) -> Result<T> {
        let deadline = self.now() + self.long_ttl().get() / 2;
        loop {
            match call().await {
                Err(error)
                    if self.has_restarted() && error.is_retryable() && self.now() < deadline => {}
                result => return result,
            }
            self.sleep(Duration::from_millis(20)).await;
        }
    }

    /// Returns the key `name` in this trial's namespace.
    pub(crate) fn key(&self, name: &str) -> LockKey {
        let key = LockKey::new(self.key_text(name));
        key.unwrap_or_else(|error| panic!("the case uses a bad key: {error}"))
    }

    /// Prefixes `name` with this trial's namespace.
    pub(crate) fn key_text(&self, name: &str) -> String {
        format!("conformance:{}:{name}", self.namespace.expose_hex())
    }

    pub(crate) fn new_id(&self) -> LeaseId {
        self.backend.runtime().lease_id()
    }

    /// Builds an exclusive request with a new id and holder.
    pub(crate) fn request(&self, key: &LockKey, ttl: Ttl) -> AcquireRequest {
        AcquireRequest::new(key.clone(), self.new_id(), ttl).with_holder(self.new_holder())
    }

    /// Builds a request for `permits` out of `limit`, with the long TTL.
    pub(crate) fn shared_request(&self, key: &LockKey, limit: u32, permits: u32) -> AcquireRequest {
        let limit = Limit::new(limit).unwrap_or_else(|error| panic!("{error}"));
        let mode = Mode::Shared { limit };
        with_mode(self.request(key, self.long_ttl()), mode, permits)
    }

    /// Builds a request for a read lock with the long TTL.
    pub(crate) fn read_request(&self, key: &LockKey) -> AcquireRequest {
        with_mode(self.request(key, self.long_ttl()), Mode::READ, 1)
    }

    /// Builds an exclusive request for several keys.
    pub(crate) fn multi_key_request(&self, keys: &[LockKey], ttl: Ttl) -> AcquireRequest {
        let request = AcquireRequest::for_keys(keys.iter().cloned(), self.new_id(), ttl);
        let request = request.unwrap_or_else(|error| panic!("{error}"));
        request.with_holder(self.new_holder())
    }

    fn new_holder(&self) -> Holder {
        let number = self.holder_count.fetch_add(1, Ordering::Relaxed);
        let holder = Holder::new(format!("client-{number}"));
        holder.unwrap_or_else(|error| panic!("{error}"))
    }
}

/// Unwraps the result of a call that must not fail.
#[track_caller]
pub(crate) fn expect_ok<T>(result: Result<T>) -> T {
    result.unwrap_or_else(|error| panic!("the backend failed: {error}"))
}

pub(crate) fn ttl(length: Duration) -> Ttl {
    Ttl::new(length).unwrap_or_else(|error| panic!("the case uses a bad ttl: {error}"))
}

pub(crate) fn with_mode(request: AcquireRequest, mode: Mode, permits: u32) -> AcquireRequest {
    let request = request.with_mode(mode, permits);
    request.unwrap_or_else(|error| panic!("the case asks for bad permits: {error}"))
}

pub(crate) fn with_min_hold(request: AcquireRequest, min_hold: Duration) -> AcquireRequest {
    let request = request.with_min_hold(min_hold);
    request.unwrap_or_else(|error| panic!("the case uses a bad minimum hold: {error}"))
}
