//! The shared state of a run: virtual time, the event queue, hosts, pending calls and faults.
//!
//! Two counters tell stale messages from current ones. A client's *life* is its incarnation number,
//! which grows with every crash or shutdown. The server's *epoch* grows with every restart or
//! failover.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, MutexGuard, OnceLock},
    time::Duration,
};

use futures::{channel::oneshot::Sender, future::BoxFuture};
use leasehold::{
    __internal::Mutex, Clock as _, DriftAllowance, FencingToken, LeaseId, LockKey, Locker,
    Timestamp, VirtualClock, backend::RevocationListeners,
};

use super::{
    faults::triggers::Triggers,
    leases::{
        ledger::{Claims, ServerLeases, Waits},
        reliance::Callers,
    },
    machine::{self, clock::LocalClock},
    network::message::Reply,
    outcome::{
        FaultNote, Finding,
        accesses::Caller,
        coverage::Coverage,
        summary::RequestSummary,
        trace::{Step, Trace},
    },
    plan::Change,
    server::{
        deployment::{Deployment, Injection},
        halts::Departures,
    },
    simulation::{choices::Chooser, settings::Settings},
};
use crate::{call::Request, execute::Incoming};

/// What the driver, the nodes and the network share. The state is never locked while user code
/// runs.
#[derive(Debug)]
pub(super) struct World {
    /// The reference time, from which the clocks of the hosts deviate.
    pub(super) true_clock: VirtualClock,
    pub(super) settings: Settings,
    pub(super) server_clock: LocalClock,
    /// The simulated servers that replace the built-in lock server, if any.
    pub(super) deployment: OnceLock<Box<dyn Deployment>>,
    state: Mutex<State>,
}

/// The mutable part of the [`World`].
#[derive(Debug)]
pub(super) struct State {
    pub(super) chooser: Chooser,
    /// Chooses the next task in place of `chooser`, by the seed alone. A real backend makes far too
    /// many such choices for a replay line.
    pub(super) scheduler: Option<Chooser>,
    pub(super) triggers: Triggers,
    /// Whether the run is still in its fault phase.
    pub(super) stormy: bool,
    pub(super) events: EventQueue,
    pub(super) commands: VecDeque<Command>,

    pub(super) client_hosts: Vec<ClientHost>,
    pub(super) server: ServerHost,
    /// The calls that await a reply, by call number.
    pub(super) calls: BTreeMap<u64, PendingCall>,
    pub(super) last_call: u64,

    pub(super) grants: BTreeMap<(LockKey, FencingToken), GrantRecord>,
    /// The client that most recently received a grant.
    pub(super) last_granted: Option<u32>,
    /// The leases whose release may not have reached the server.
    pub(super) lost_releases: BTreeSet<LeaseId>,
    /// The leases that their locker leaves to expire on purpose.
    pub(super) parked: BTreeSet<LeaseId>,
    /// The leases that the server no longer had when their release arrived, and that time.
    pub(super) late_releases: BTreeMap<LeaseId, Timestamp>,
    pub(super) claims: Claims,
    pub(super) leases: ServerLeases,
    pub(super) callers: Callers,
    pub(super) waits: Waits,

    /// When the latest request to a service began.
    pub(super) last_request: Timestamp,
    /// The maximum latency of a store's responses, before any fault on an individual message.
    pub(super) store_latency: Duration,

    pub(super) coverage: Coverage,
    pub(super) trace: Trace,
    pub(super) fault_notes: Vec<FaultNote>,
    pub(super) findings: Vec<Finding>,
    /// The first panic of a store access. It fails the run even if the service catches it.
    pub(super) store_panic: Option<Finding>,
}

/// Future events, ordered by due time and then by insertion.
#[derive(Debug, Default)]
pub(super) struct EventQueue {
    queue: BTreeMap<(Timestamp, u64), Event>,
    sequence: u64,
}

/// Something that the driver handles at a scheduled time.
#[derive(Debug)]
pub(super) enum Event {
    /// A client with a delayed start begins to run.
    Start(u32),
    /// A request reaches the server.
    RequestArrives(Envelope),
    /// A reply reaches the client.
    ReplyArrives { client: u32, call: u64, reply: Reply },
    /// The server notices that a caller dropped its call.
    CallCancelled { client: u32, call: u64, epoch: u32 },
    /// The server notices that a client crashed, and drops its calls up to `last_call`.
    ConnectionClosed { client: u32, last_call: u64, epoch: u32 },
    /// A client notices that a message of this call was lost.
    LossDetected { call: u64 },
    /// A client is notified of a revocation.
    Revoked { client: u32, id: LeaseId },
    /// A client is notified that it can't rely on a lease. `lease` is its number in the trace.
    Unconfirmed { client: u32, id: LeaseId, lease: u32 },
    /// The plan's fault at `index` is due. `subject` is the client that triggered it, if any.
    Fault { index: usize, subject: Option<u32> },
    /// A fault ends. The number is its index in [`State::fault_notes`].
    Heal(ActiveFault, usize),
    /// The claim with this index is due to be checked.
    CheckClaim(usize),
    /// A delayed request reaches a store, which is not the lock server.
    DelayedAccess(DelayedAccess),
}

/// A delayed request to a store.
pub(super) struct DelayedAccess {
    pub(super) client: u32,
    pub(super) name: Arc<str>,
    /// What the store does when the request arrives.
    pub(super) work: Box<dyn FnOnce() + Send>,
}

impl std::fmt::Debug for DelayedAccess {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of client {}", self.name, self.client)
    }
}

/// A request in flight from a client to the server, with its metadata.
#[derive(Clone, Debug)]
pub(super) struct Envelope {
    pub(super) call: u64,
    pub(super) client: u32,
    pub(super) life: u32,
    pub(super) request: Request,
    /// How long the caller waits for a key. The server computes the deadline on its own clock.
    pub(super) max_wait: Duration,
    /// How faults will change the reply.
    pub(super) reply_faults: Vec<Change>,
    /// The server's epoch when the request was sent.
    pub(super) epoch: u32,
    /// Whether this is the second copy of a duplicated request.
    pub(super) is_duplicate: bool,
    /// The code that sent it.
    pub(super) caller: Caller,
}

/// A fault in progress, with what is needed to heal it.
#[derive(Clone, Debug)]
pub(super) enum ActiveFault {
    Pause(u32),
    Partition(Vec<u32>),
    Crash(u32),
    Restart,
    Block(u32),
    /// A fault of the deployment.
    Deployment,
}

/// An action that is queued for the driver, which alone owns the tasks and the server.
#[derive(Debug)]
pub(super) enum Command {
    Pause(u32),
    Resume(u32),
    /// Drop the tasks of a client.
    Kill(u32),
    /// Start the code of a client again.
    Start(u32),
    /// Start the task that shuts a client down. `note` is an index in [`State::fault_notes`].
    ShutDown {
        client: u32,
        grace: Duration,
        note: usize,
    },
    /// Drop the requests that the server is working on, except for the waits of lockers if it keeps
    /// its data.
    StopServer {
        keeps_data: bool,
    },
    LoseData,
    FailOver(u32),
    /// Stop checking the server's history: the specification does not cover what follows.
    StopChecking,
    /// Inject a fault into the deployment.
    Inject(Injection),
    /// Heal the deployment's fault with this number.
    Heal(usize),
}

/// A client's machine and its connection.
#[derive(Debug)]
pub(super) struct ClientHost {
    pub(super) clock: LocalClock,
    pub(super) wall: LocalClock,
    /// How far its clocks were ahead of the server's at the start.
    pub(super) ahead: Duration,
    /// The store accesses that it was sending when it was paused. They leave when the pause ends,
    /// before any task runs.
    pub(super) unsent: Vec<UnsentAccess>,

    pub(super) is_up: bool,
    /// Whether a process is still to start: the first, or one after a crash or a shutdown.
    pub(super) will_start: bool,
    /// Whether its process is being shut down.
    pub(super) is_closing: bool,
    /// The lockers of its process, if the plan has a shutdown.
    pub(super) lockers: Vec<Locker>,
    /// By how much its latest locker shortens each lease.
    pub(super) drift_allowance: Option<DriftAllowance>,
    /// How many of its processes have ended.
    pub(super) life: u32,

    /// The number of active `pause` faults.
    pub(super) pauses: u32,
    /// The number of active `block` faults.
    pub(super) blocks: u32,
    /// The number of active `partition` faults.
    pub(super) partitions: u32,

    /// The latest scheduled arrival in each direction, which keeps the connection FIFO.
    pub(super) last_request: Timestamp,
    pub(super) last_reply: Timestamp,
    pub(super) listeners: Arc<RevocationListeners>,
}

/// A store access that waits for its client to resume.
#[derive(Debug)]
pub(super) struct UnsentAccess {
    /// How long it takes to reach the store once it is sent.
    pub(super) delay: Duration,
    pub(super) access: DelayedAccess,
}

/// The server's machine.
#[derive(Debug, Default)]
pub(super) struct ServerHost {
    /// The number of restarts and failovers in progress.
    pub(super) outages: u32,
    pub(super) pauses: u32,
    pub(super) epoch: u32,
    /// The requests that arrived while the server was paused.
    pub(super) held: Vec<Event>,
    pub(super) departures: Departures,
    /// When its clock was last stepped or skewed.
    pub(super) last_clock_change: Option<Timestamp>,
    /// When its clock was last stepped backwards.
    pub(super) last_backward_step: Option<Timestamp>,
    /// When the server last lost its data, or may have lost a part of it in a failover.
    pub(super) last_data_loss: Option<Timestamp>,
    /// The total size of its clock steps, in either direction.
    pub(super) stepped_ns: u64,
    /// The shortest TTL that a client has requested.
    pub(super) shortest_ttl: Option<Duration>,
    /// The longest TTL that a client has requested.
    pub(super) longest_ttl: Duration,
    /// The largest error of its clock's rate so far, in parts per million.
    pub(super) ppm: u32,
}

/// A call that awaits its reply.
#[derive(Debug)]
pub(super) struct PendingCall {
    pub(super) client: u32,
    pub(super) about: Arc<RequestSummary>,
    /// Completes the call. `None` means that the connection broke.
    pub(super) reply_to: Sender<Option<Reply>>,
    /// Whether one of its messages was lost.
    pub(super) lost: bool,
    /// The lease that the call releases, if it is a release.
    pub(super) released_lease: Option<LeaseId>,
    /// How long the client takes to detect a lost message. Only set for a wait whose deadline lies
    /// beyond the end of the run.
    pub(super) loss_timeout: Option<Duration>,
}

/// Who received a grant, and under which circumstances.
#[derive(Clone, Copy, Debug)]
pub(super) struct GrantRecord {
    /// When the request reached the server. Any later change of the server's clock can affect the
    /// lease.
    pub(super) requested_at: Timestamp,
    pub(super) client: u32,
    pub(super) life: u32,
    pub(super) id: LeaseId,
    /// Whether the second copy of a duplicated request was granted, after the first copy was not.
    pub(super) is_duplicate: bool,
    /// Whether a spawned tokio task requested it.
    pub(super) in_task: bool,
}

/// The owner id of the server's tasks. Clients are numbered from 1.
pub(super) const SERVER: u32 = 0;

impl World {
    pub(super) fn new(
        true_clock: VirtualClock,
        settings: Settings,
        server_clock: LocalClock,
        state: State,
    ) -> Self {
        Self {
            true_clock,
            settings,
            server_clock,
            deployment: OnceLock::new(),
            state: Mutex::new(state),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn now(&self) -> Timestamp {
        self.true_clock.now()
    }

    /// Chooses which of `count` ready tasks runs next.
    pub(super) fn choose(&self, count: usize) -> usize {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let state = &mut *self.state();
        let chooser = state.scheduler.as_mut().unwrap_or(&mut state.chooser);
        usize::try_from(chooser.below(count)).unwrap_or(0)
    }

    /// Adds a step to the trace.
    pub(super) fn trace(&self, step: Step) {
        let now = self.now().as_nanos();
        self.state().trace.add(now, step);
    }
}

impl State {
    /// Returns `None` if `client` is not a client's number, as for [`SERVER`].
    pub(super) fn client_host(&mut self, client: u32) -> Option<&mut ClientHost> {
        let index = usize::try_from(client).ok()?.checked_sub(1)?;
        self.client_hosts.get_mut(index)
    }

    /// Chooses the latency of the next message, from evenly spaced values in `0..=max`.
    pub(super) fn random_latency(&mut self, max: Duration) -> Duration {
        const LEVELS: u32 = 8;
        if max.is_zero() {
            return Duration::ZERO;
        }
        max.saturating_mul(self.chooser.below(LEVELS)) / (LEVELS - 1)
    }
}

impl ServerHost {
    /// Whether it is paused or down.
    pub(super) const fn is_halted(&self) -> bool {
        self.pauses > 0 || self.outages > 0
    }
}

impl EventQueue {
    /// Adds an event. If its time has passed, it happens now.
    pub(super) fn schedule(&mut self, at: Timestamp, event: Event) {
        self.sequence += 1;
        self.queue.insert((at, self.sequence), event);
    }

    /// When the first event is due.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.queue.keys().next().map(|(at, _)| *at)
    }

    /// Takes the first event that is due.
    pub(super) fn pop_due(&mut self, now: Timestamp) -> Option<Event> {
        self.next_due().filter(|at| *at <= now)?;
        self.queue.pop_first().map(|(_, event)| event)
    }

    /// When the last delayed store access will arrive.
    pub(super) fn last_access(&self) -> Option<Timestamp> {
        let accesses =
            self.queue.iter().filter(|(_, event)| matches!(event, Event::DelayedAccess(_)));
        accesses.map(|((at, _), _)| *at).next_back()
    }

    /// Removes and returns all events that inject or heal a fault.
    pub(super) fn take_faults(&mut self) -> Vec<Event> {
        let is_fault = |event: &Event| matches!(event, Event::Heal(..) | Event::Fault { .. });
        let faults = self.queue.iter().filter(|(_, event)| is_fault(event));
        let keys: Vec<_> = faults.map(|(key, _)| *key).collect();
        keys.into_iter().filter_map(|key| self.queue.remove(&key)).collect()
    }
}

/// Spawns tasks for the server or for one client process. After that process has ended, new tasks
/// are dropped.
pub(super) struct Spawner {
    pub(super) incoming: Incoming,
    pub(super) world: Arc<World>,
    pub(super) client: u32,
    pub(super) life: u32,
    /// The client's tokio runtime. The server has none.
    pub(super) tokio_context: Option<Arc<machine::TokioContext>>,
}

impl leasehold::runtime::Spawn for Spawner {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.spawn_for(self.client, task);
    }
}

impl Spawner {
    pub(super) fn spawn_for(&self, owner: u32, task: BoxFuture<'static, ()>) {
        let mut state = self.world.state();
        let is_alive =
            state.client_host(self.client).is_none_or(|host| host.is_up && host.life == self.life);
        drop(state);

        if is_alive {
            let task = match self.tokio_context.clone() {
                Some(tokio_context) => tokio_context.wrap(task),
                None => task,
            };
            self.incoming.push(owner, task);
        }
    }
}

impl std::fmt::Debug for Spawner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Spawner").field("client", &self.client).finish_non_exhaustive()
    }
}
