//! The built-in lock server: a backend with restarts, failovers, and a quarantine after data loss.
//!
//! A [`deployment`] such as the simulated Redis can take its place.

pub(super) mod deployment;
pub(super) mod halts;
pub(super) mod warm_up;

use std::{
    collections::{BTreeSet, VecDeque},
    fmt,
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{
    __internal::Mutex,
    Contention, ContentionReason, Effect, Error, ErrorKind, FencingToken, LeaseId, LockBackend,
    LockKey, Result, Runtime, Timestamp,
    backend::{Acquire, RevocationListener, TryAcquire},
};
use leasehold_memory::MemoryBackend;

use crate::{
    call::{Request, Response},
    history::{History, QueueProbe, Recorder, Recording},
    yields::eagerly,
};

/// Creates the backend of a server that starts without data.
pub(super) type BackendFactory = Arc<dyn Fn(Runtime) -> Instance + Send + Sync>;

/// A backend, and a function that forks it with its leases if it supports that.
#[derive(Clone)]
pub(super) struct Instance {
    backend: Arc<dyn LockBackend>,
    fork: Option<Arc<dyn Fn() -> Self + Send + Sync>>,
}

impl Instance {
    pub(super) fn plain(backend: Arc<dyn LockBackend>) -> Self {
        Self { backend, fork: None }
    }

    pub(super) fn forkable<B: LockBackend>(
        backend: Arc<B>,
        fork: Arc<dyn Fn(&B) -> B + Send + Sync>,
    ) -> Self {
        let erased: Arc<dyn LockBackend> = Arc::<B>::clone(&backend);
        let fork_instance = move || Self::forkable(Arc::new(fork(&backend)), Arc::clone(&fork));
        Self { backend: erased, fork: Some(Arc::new(fork_instance)) }
    }
}

/// The default backend: in memory, and remembering abandoned lease ids for longer than a run takes.
pub(super) fn memory() -> BackendFactory {
    use leasehold_memory::state::Retention;

    let retention = Retention { time: Duration::from_secs(24 * 3600), ids: 65_536 };
    let fork: Arc<dyn Fn(&MemoryBackend) -> MemoryBackend + Send + Sync> =
        Arc::new(MemoryBackend::fork);
    Arc::new(move |runtime| {
        let backend = MemoryBackend::with_retention(runtime, retention);
        Instance::forkable(Arc::new(backend), Arc::clone(&fork))
    })
}

/// The server of a run.
pub(super) struct Server {
    start: BackendFactory,
    runtime: Runtime,
    recording: Recording,
    clients: usize,
    quarantine: Duration,
    /// How many snapshots to keep for failovers.
    max_snapshots: usize,
    state: Mutex<State>,
}

struct State {
    instance: Instance,
    /// A recording wrapper of the backend for each client.
    backends: Vec<Arc<dyn LockBackend>>,
    /// Until when the server grants nothing, because it lost data.
    quarantined_until: Timestamp,
    /// Every key that a request has named.
    keys: BTreeSet<LockKey>,
    /// The state before each recent write, oldest first.
    snapshots: VecDeque<Instance>,
    /// The history for the lock checker, if checking stopped before the end of the run.
    checked_history: Option<History>,
    /// Receives the revocations of the current backend.
    forwarder: Option<Arc<Forwarder>>,
}

/// Forwards the revocations of one backend until it is dropped.
#[derive(Debug)]
struct Forwarder(Arc<dyn RevocationListener>);

impl RevocationListener for Forwarder {
    fn revoked(&self, id: LeaseId) {
        self.0.revoked(id);
    }

    fn revoked_on(&self, id: LeaseId, key: &LockKey) {
        self.0.revoked_on(id, key);
    }

    fn unconfirmed(&self, id: LeaseId) {
        self.0.unconfirmed(id);
    }

    fn clock_stepped(&self, by: Duration, inspection: Timestamp) {
        self.0.clock_stepped(by, inspection);
    }

    fn may_have_missed(&self) {
        self.0.may_have_missed();
    }
}

impl Server {
    pub(super) fn new(
        start: BackendFactory,
        runtime: Runtime,
        recording: Recording,
        clients: usize,
        quarantine: Duration,
        max_snapshots: usize,
    ) -> Self {
        let instance = start(runtime.clone());
        let state = State {
            backends: recording_backends(&instance, &recording, clients),
            instance,
            quarantined_until: Timestamp::ORIGIN,
            keys: BTreeSet::new(),
            snapshots: VecDeque::new(),
            checked_history: None,
            forwarder: None,
        };
        Self {
            start,
            runtime,
            recording,
            clients,
            quarantine,
            max_snapshots,
            state: Mutex::new(state),
        }
    }

    /// Notifies `listener` of revocations from now on, until the backend is replaced.
    pub(super) fn send_revocations_to(&self, listener: Arc<dyn RevocationListener>) {
        let mut state = self.state.lock();
        let forwarder = Arc::new(Forwarder(listener));
        if let Some(admin) = state.instance.backend.admin() {
            let forwarder: Arc<dyn RevocationListener> = Arc::<Forwarder>::clone(&forwarder);
            admin.watch_revocations(Arc::downgrade(&forwarder));
        }
        state.forwarder = Some(forwarder);
    }

    /// Returns the current backend. Calls to it are not recorded.
    pub(super) fn backend(&self) -> Arc<dyn LockBackend> {
        Arc::clone(&self.state.lock().instance.backend)
    }

    /// Ends the checked history, because the specification does not cover what follows. For
    /// example, expired leases come back after a backward clock step or a failover.
    pub(super) fn stop_checking(&self) {
        self.state.lock().stop_checking(&self.recording);
    }

    /// Returns the server's requests and responses, up to where checking stopped.
    pub(super) fn history(&self) -> History {
        self.state.lock().checked_history.clone().unwrap_or_else(|| self.recording.history())
    }

    /// Handles a request of this client (from 1). The first poll hands the request to the backend.
    /// Dropping the future gives up the wait for a key.
    pub(super) fn handle(
        &self,
        client: usize,
        request: Request,
        max_wait: Duration,
    ) -> BoxFuture<'static, Result<Response>> {
        let mut state = self.state.lock();
        for key in request.keys() {
            if !state.keys.contains(key) {
                state.keys.insert(key.clone());
            }
        }

        if !request.fits_a_history() {
            state.stop_checking(&self.recording);
        }
        if self.max_snapshots > 0 && request.writes() {
            state.take_snapshot(self.max_snapshots);
        }

        let backend = Arc::clone(&state.backends[client - 1]);
        let quarantined_until = state.quarantined_until;
        drop(state);
        eagerly(execute(backend, request, max_wait, quarantined_until)).boxed()
    }

    /// Restarts the server without its data. No call may be in progress.
    pub(super) fn lose_data(&self) {
        let mut state = self.state.lock();
        state.forwarder = None;

        // The specification has no data loss, so record it as a revocation of every key.
        let loss =
            Recorder::over(Arc::clone(&state.instance.backend), self.recording.clone(), "loss");
        match loss.admin() {
            Some(admin) if state.checked_history.is_none() => {
                for key in &state.keys {
                    let _recorded = eagerly(admin.revoke(key)).now_or_never();
                }
            }
            _ => state.stop_checking(&self.recording),
        }

        let instance = (self.start)(self.runtime.clone());
        self.replace_backend(&mut state, instance);
    }

    /// Replaces the server by a replica that lacks the last `lost` writes. No call may be in
    /// progress.
    pub(super) fn fail_over(&self, lost: u32) {
        let mut state = self.state.lock();
        state.stop_checking(&self.recording);

        let lost = usize::try_from(lost).unwrap_or(usize::MAX);
        let index = state.snapshots.len().saturating_sub(lost);
        let old = state.snapshots.get(index).cloned();
        let fork = old.unwrap_or_else(|| state.instance.clone()).fork;
        let instance = fork.map_or_else(|| (self.start)(self.runtime.clone()), |fork| fork());
        self.replace_backend(&mut state, instance);
    }

    /// Switches to a new backend, and starts the quarantine.
    fn replace_backend(&self, state: &mut State, instance: Instance) {
        state.backends = recording_backends(&instance, &self.recording, self.clients);
        state.instance = instance;
        state.snapshots.clear();
        state.quarantined_until = self.runtime.now() + self.quarantine;
    }

    /// Whether the lease with this token is live now.
    pub(super) fn has_lease(&self, key: &LockKey, token: FencingToken) -> bool {
        let inspection = eagerly(self.backend().inspect(key)).now_or_never();
        let leases = inspection.and_then(Result::ok).unwrap_or_default().leases;
        leases.iter().any(|lease| lease.token == token && !lease.released)
    }

    /// Every live lease: its key and its token.
    pub(super) fn leases(&self) -> Vec<(LockKey, FencingToken)> {
        let keys: Vec<_> = self.state.lock().keys.iter().cloned().collect();
        let backend = self.backend();

        let mut live = Vec::new();
        for key in keys {
            let inspection = eagerly(backend.inspect(&key)).now_or_never();
            let leases = inspection.and_then(Result::ok).unwrap_or_default().leases;
            let held = leases.iter().filter(|lease| !lease.released);
            live.extend(held.map(|lease| (key.clone(), lease.token)));
        }
        live
    }
}

impl State {
    /// Saves the current state for a failover, and keeps only the newest `max` snapshots.
    fn take_snapshot(&mut self, max: usize) {
        if let Some(fork) = &self.instance.fork {
            self.snapshots.push_back(fork());
            while self.snapshots.len() > max {
                self.snapshots.pop_front();
            }
        }
    }

    fn stop_checking(&mut self, recording: &Recording) {
        self.checked_history.get_or_insert_with(|| recording.history());
    }
}

/// A backend for each client, which records the client's calls.
fn recording_backends(
    instance: &Instance,
    recording: &Recording,
    clients: usize,
) -> Vec<Arc<dyn LockBackend>> {
    let probe = QueueProbe::new(Arc::clone(&instance.backend), recording.clone());
    let first = Recorder::over(probe, recording.clone(), "c1").forwarding_all();
    let backend = |client| Arc::new(first.client(format!("c{client}"))) as Arc<dyn LockBackend>;
    (1..=clients).map(backend).collect()
}

/// Applies the quarantine, converts deadlines to the server's clock, and calls the backend.
async fn execute(
    backend: Arc<dyn LockBackend>,
    mut request: Request,
    max_wait: Duration,
    quarantined_until: Timestamp,
) -> Result<Response> {
    let now = backend.runtime().now();
    match &mut request {
        Request::TryAcquire(_) if now < quarantined_until => {
            return Ok(TryAcquire::Held(quarantined(now, quarantined_until)).into());
        }
        Request::Acquire { deadline, .. } => {
            *deadline = now + max_wait;
            if now < quarantined_until {
                backend.runtime().sleep_until(quarantined_until.min(*deadline)).await;
            }
            let now = backend.runtime().now();
            if now < quarantined_until {
                return Ok(Acquire::TimedOut(quarantined(now, quarantined_until)).into());
            }
        }
        Request::Resume(_) if now < quarantined_until => {
            let message = "the server is in quarantine";
            return Err(Error::new(ErrorKind::Unavailable, Effect::None, message));
        }
        Request::ExtendMany { deadline, .. } => *deadline = Timestamp::MAX,
        _ => {}
    }

    request.send_to(&*backend).await
}

fn quarantined(now: Timestamp, until: Timestamp) -> Contention {
    Contention {
        retry_after: Some(until.since(now)),
        ..Contention::because(ContentionReason::Quarantine)
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("backend", &self.backend()).finish_non_exhaustive()
    }
}
