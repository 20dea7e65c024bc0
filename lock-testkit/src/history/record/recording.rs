//! The history that is being recorded, shared by all handles.

use std::{collections::BTreeMap, fmt, sync::Arc};

use leasehold::{__internal::Mutex, LeaseId, Runtime, Timestamp};

use crate::history::{Call, History, HistoryBuilder, OpId, Outcome};

/// The largest time that a history can carry.
const LATEST_NS: u64 = u64::MAX / 8;

/// A shared handle to a history that is being recorded.
///
/// Cloning is cheap, and all clones write to the same history.
///
/// All times come from the clock of the recording's [`Runtime`]. Lease ids are replaced by aliases,
/// such as `c1.3` for the third id that client `c1` used.
#[derive(Clone)]
pub struct Recording(Arc<Shared>);

struct Shared {
    runtime: Runtime,
    /// Whether a call can take no more effect once it has returned or was dropped.
    in_process: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    builder: HistoryBuilder,
    last_ns: u64,
    names: BTreeMap<LeaseId, Arc<str>>,
    /// How many ids of each client have a name.
    named: BTreeMap<Arc<str>, usize>,
    /// Calls in flight, with their clients.
    in_flight: BTreeMap<OpId, Arc<str>>,
    /// Calls that were dropped or failed, and may still take effect, with their clients.
    unsettled: BTreeMap<OpId, Arc<str>>,
    /// Waiting acquires that are open and not yet known to be in the queue.
    arriving: BTreeMap<LeaseId, Vec<OpId>>,
}

impl Recording {
    /// Creates an empty recording for a backend that talks to a server.
    ///
    /// The server may still execute a call that was cancelled, or that failed with an unknown
    /// effect. Call [`settle`](Self::settle) once it no longer can.
    #[must_use]
    pub fn new(runtime: &Runtime) -> Self {
        Self::with(runtime, false)
    }

    /// Creates an empty recording for an in-process backend. Calls are settled as soon as they
    /// return or are cancelled.
    #[must_use]
    pub fn in_process(runtime: &Runtime) -> Self {
        Self::with(runtime, true)
    }

    fn with(runtime: &Runtime, in_process: bool) -> Self {
        let runtime = runtime.clone();
        Self(Arc::new(Shared { runtime, in_process, state: Mutex::default() }))
    }

    /// Returns the history so far. Calls that are still in flight have no outcome in it.
    #[must_use]
    pub fn history(&self) -> History {
        self.0.state.lock().builder.clone().finish()
    }

    /// Records that this client's cancelled calls, and those that failed with an unknown effect,
    /// can no longer take effect.
    ///
    /// Call this once the client's connections are closed and the server has dropped them. Calls
    /// that are still in flight are not affected.
    pub fn settle(&self, client: &str) {
        let mut state = self.0.state.lock();
        let ops: Vec<OpId> =
            state.unsettled.iter().filter(|(_, of)| &***of == client).map(|(op, _)| *op).collect();
        for op in ops {
            self.settle_one(&mut state, op);
        }
    }

    /// Records that the waiting acquire with this id is known to be queued.
    ///
    /// FIFO order is only checked for such waiters, so call this wherever you can observe the
    /// queue.
    pub fn enqueued(&self, id: LeaseId) {
        let mut state = self.0.state.lock();
        let Some(ops) = state.arriving.remove(&id) else { return };
        let at_ns = self.now(&mut state);
        for op in ops {
            let _noted = state.builder.enqueued(at_ns, op);
        }
    }

    /// The name of this id in the history.
    pub(super) fn name(&self, client: &Arc<str>, id: LeaseId) -> Arc<str> {
        let mut state = self.0.state.lock();
        if let Some(name) = state.names.get(&id) {
            return Arc::clone(name);
        }
        let count = state.named.entry(Arc::clone(client)).or_default();
        *count += 1;
        let name: Arc<str> = Arc::from(format!("{client}.{count}"));
        state.names.insert(id, Arc::clone(&name));
        name
    }

    /// Records that a call begins. `None` if a history can't contain this call.
    pub(super) fn invoke(
        &self,
        client: &Arc<str>,
        waiting_id: Option<LeaseId>,
        call: Call,
    ) -> Option<OpId> {
        let mut state = self.0.state.lock();
        let at_ns = self.now(&mut state);
        let op = state.builder.invoke(at_ns, Arc::clone(client), call).ok()?;
        state.in_flight.insert(op, Arc::clone(client));
        if let Some(id) = waiting_id {
            state.arriving.entry(id).or_default().push(op);
        }
        Some(op)
    }

    /// Records the answer to a call.
    pub(super) fn returned(&self, op: OpId, waiting_id: Option<LeaseId>, outcome: Outcome) {
        let mut state = self.0.state.lock();
        state.forget_arriving(op, waiting_id);
        let at_ns = self.now(&mut state);
        let unknown = outcome.is_unknown();
        let _noted = state.builder.returned(at_ns, op, outcome);
        self.end_call(&mut state, op, unknown);
    }

    /// Records that a call was dropped before it was answered.
    pub(super) fn dropped(&self, op: OpId, waiting_id: Option<LeaseId>) {
        let mut state = self.0.state.lock();
        state.forget_arriving(op, waiting_id);
        self.end_call(&mut state, op, true);
    }

    /// Notes that a call is no longer in flight. `in_doubt`: whether it may still take effect.
    fn end_call(&self, state: &mut State, op: OpId, in_doubt: bool) {
        if let Some(client) = state.in_flight.remove(&op).filter(|_| in_doubt) {
            state.unsettled.insert(op, client);
            if self.0.in_process {
                self.settle_one(state, op);
            }
        }
    }

    fn settle_one(&self, state: &mut State, op: OpId) {
        let at_ns = self.now(state);
        let _noted = state.builder.settled(at_ns, op);
        state.unsettled.remove(&op);
    }

    /// The present time on the recording's clock.
    pub(super) fn clock(&self) -> Timestamp {
        self.0.runtime.now()
    }

    /// The time for the next event. It is read under the recording's lock, so that times never
    /// decrease.
    fn now(&self, state: &mut State) -> u64 {
        let now = self.0.runtime.now().as_nanos().min(LATEST_NS);
        state.last_ns = state.last_ns.max(now);
        state.last_ns
    }
}

impl State {
    /// Forgets a call that is over: it will not enter a queue any more.
    fn forget_arriving(&mut self, op: OpId, waiting_id: Option<LeaseId>) {
        let Some(id) = waiting_id else { return };
        if let Some(ops) = self.arriving.get_mut(&id) {
            ops.retain(|other| *other != op);
            if ops.is_empty() {
                self.arriving.remove(&id);
            }
        }
    }
}

impl fmt::Debug for Recording {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operations = self.0.state.lock().builder.clone().finish().len();
        f.debug_struct("Recording").field("operations", &operations).finish_non_exhaustive()
    }
}
