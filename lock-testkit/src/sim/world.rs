//! The state that the parts of a run share: time, future events, machines, connections and faults.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, MutexGuard, OnceLock},
    time::Duration,
};

use futures::{channel::oneshot::Sender, future::BoxFuture};
use leasehold::{
    __internal::Mutex, Clock as _, FencingToken, LeaseId, LockKey, Locker, Timestamp, VirtualClock,
    backend::RevocationListeners,
};

use super::{
    armed::Armed,
    choices::Chooser,
    clock::LocalClock,
    coverage::Coverage,
    deployment::{Deployment, Strike},
    exchange::About,
    ledger::{Claims, Tenures, Waits},
    machine,
    message::Reply,
    outcome::{FaultNote, Finding},
    plan::Change,
    settings::Settings,
    trace::{Step, Trace},
};
use crate::{call::Request, execute::Incoming};

/// What the driver, the nodes and the network share. The mutex of the state is never locked while
/// the user's code runs.
#[derive(Debug)]
pub(super) struct World {
    /// The true time. The clocks of the machines differ from it.
    pub(super) truth: VirtualClock,
    pub(super) settings: Settings,
    pub(super) server_clock: LocalClock,
    /// What the clients use in place of the lock server, if anything.
    pub(super) deployment: OnceLock<Box<dyn Deployment>>,
    state: Mutex<State>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) chooser: Chooser,
    /// Chooses the next task in place of `chooser`, by the seed alone. A real backend makes far too
    /// many such choices for a replay line.
    pub(super) scheduler: Option<Chooser>,
    pub(super) armed: Armed,
    /// Whether faults may still happen.
    pub(super) stormy: bool,
    pub(super) events: Events,
    pub(super) orders: VecDeque<Order>,
    pub(super) links: Vec<Link>,
    pub(super) host: Host,
    pub(super) calls: BTreeMap<u64, Open>,
    pub(super) next_call: u64,
    pub(super) grants: BTreeMap<(LockKey, FencingToken), GrantNote>,
    /// The client that received a grant last.
    pub(super) last_granted: Option<u32>,
    /// The leases whose release may not have reached the server.
    pub(super) lost_releases: BTreeSet<LeaseId>,
    pub(super) claims: Claims,
    pub(super) tenures: Tenures,
    pub(super) waits: Waits,
    /// When the latest request to a service began.
    pub(super) last_request: Timestamp,
    /// The longest time that the answer to an access takes without faults.
    pub(super) store_latency: Duration,
    pub(super) coverage: Coverage,
    pub(super) trace: Trace,
    pub(super) notes: Vec<FaultNote>,
    pub(super) findings: Vec<Finding>,
}

/// Future events, in the order of their times.
#[derive(Debug, Default)]
pub(super) struct Events {
    queue: BTreeMap<(Timestamp, u64), Event>,
    next: u64,
}

#[derive(Debug)]
pub(super) enum Event {
    /// A client starts that the plan starts late.
    Start(u32),
    /// A request reaches the server.
    Arrive(Letter),
    /// A reply reaches the client.
    Hear { client: u32, call: u64, reply: Reply },
    /// The server notices that a caller dropped its call.
    Gone { client: u32, call: u64, epoch: u32 },
    /// The server notices that a client's machine crashed, and drops its calls up to this one.
    Closed { client: u32, last_call: u64, epoch: u32 },
    /// A client notices that a message of this call was lost.
    Missed { call: u64 },
    /// A client is notified of a revocation.
    Revoked { client: u32, id: LeaseId },
    /// A client is notified that it can't rely on the lease of this id and number.
    Unconfirmed { client: u32, id: LeaseId, lease: u32 },
    /// A fault of the plan is due. The client is that of its occasion, if it had one.
    Fault(usize, Option<u32>),
    /// A fault ends. The number is its index in [`State::notes`].
    Over(Over, usize),
    /// A client's claim to hold a lease is checked.
    Claim(usize),
    /// A delayed request reaches a store, which is not the lock server.
    Errand(Errand),
}

/// A delayed request to a store.
pub(super) struct Errand {
    pub(super) client: u32,
    pub(super) name: Arc<str>,
    /// What the store does when the request arrives.
    pub(super) work: Box<dyn FnOnce() + Send>,
}

impl std::fmt::Debug for Errand {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of client {}", self.name, self.client)
    }
}

/// A request from a client to the server.
#[derive(Clone, Debug)]
pub(super) struct Letter {
    pub(super) call: u64,
    pub(super) client: u32,
    /// How often the client had crashed when it sent the request.
    pub(super) life: u32,
    pub(super) ask: Request,
    /// How long the caller waits for a key. The server computes the deadline on its own clock.
    pub(super) within: Duration,
    /// How faults will change the reply.
    pub(super) reply: Vec<Change>,
    /// The server's epoch when the request was sent. Every restart of the server begins a new
    /// epoch.
    pub(super) epoch: u32,
    /// Whether this is the second copy of a duplicated request.
    pub(super) copy: bool,
    /// Whether a task of tokio sent it.
    pub(super) in_task: bool,
}

/// Which fault ends, and for whom.
#[derive(Clone, Debug)]
pub(super) enum Over {
    Pause(u32),
    Partition(Vec<u32>),
    Crash(u32),
    Restart,
    Block(u32),
    /// A fault of the deployment.
    Strike,
}

/// What the driver must do, because only the driver has the tasks.
#[derive(Debug)]
pub(super) enum Order {
    Pause(u32),
    Resume(u32),
    /// Drop the tasks of a client.
    Kill(u32),
    /// Start the code of a client again.
    Begin(u32),
    /// Start the task that shuts a client down. `note` is an index in [`State::notes`].
    ShutDown {
        client: u32,
        grace: Duration,
        note: usize,
    },
    /// Drop the requests that the server is working on.
    StopServer,
    LoseData,
    FailOver(u32),
    /// Stop judging the server: the specification does not cover what it does from now on.
    StopJudging,
    /// Begin a fault of the deployment.
    Strike(Strike),
    /// End the fault of the deployment that has this number.
    Heal(usize),
}

/// A client's machine and its connection.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) clock: LocalClock,
    pub(super) wall: LocalClock,
    /// How far its clocks were ahead of the server's at the start.
    pub(super) ahead: Duration,
    /// The requests to a store that it was sending when it was paused, each with its delay. They
    /// leave when the pause ends, before any task runs.
    pub(super) unsent: Vec<(Duration, Errand)>,
    pub(super) up: bool,
    /// Whether a process is still to start: the first, or one after a crash or a shutdown.
    pub(super) returns: bool,
    /// Whether its process is being shut down.
    pub(super) is_closing: bool,
    /// The lockers of its process, if the plan has a shutdown.
    pub(super) lockers: Vec<Locker>,
    /// How often the machine has crashed.
    pub(super) life: u32,
    /// How many pauses of the client are not over yet.
    pub(super) pauses: u32,
    /// How many blocks of its own code are not over yet.
    pub(super) blocks: u32,
    /// How many partitions now cut the client off from the server.
    pub(super) cuts: u32,
    pub(super) last_request: Timestamp,
    pub(super) last_reply: Timestamp,
    pub(super) listeners: Arc<RevocationListeners>,
}

/// The server's machine.
#[derive(Debug, Default)]
pub(super) struct Host {
    /// How many restarts and failovers are not over yet.
    pub(super) downs: u32,
    pub(super) pauses: u32,
    pub(super) epoch: u32,
    /// The requests that arrived while the server was paused.
    pub(super) held: Vec<Event>,
    /// When its clock was last set, or last changed its rate.
    pub(super) last_step: Option<Timestamp>,
    /// When the server last lost its data, or may have lost a part of it in a failover.
    pub(super) last_data_loss: Option<Timestamp>,
    /// By how much its clock was set: the sum of all steps, forward and back.
    pub(super) stepped_ns: u64,
    /// The shortest ttl that a client asked for.
    pub(super) shortest_ttl: Option<Duration>,
    /// The longest one.
    pub(super) longest_ttl: Duration,
    /// The largest error of its clock's rate so far, in parts per million.
    pub(super) ppm: u32,
}

/// A call that was not answered yet.
#[derive(Debug)]
pub(super) struct Open {
    pub(super) client: u32,
    pub(super) about: Arc<About>,
    pub(super) answer: Sender<Option<Reply>>,
    /// Whether one of its messages was lost.
    pub(super) lost: bool,
    /// The lease that the call releases, if it is a release.
    pub(super) ends: Option<LeaseId>,
    /// How long after the loss of a message the client notices it. Only for a wait that no deadline
    /// ends within the run.
    pub(super) notices_after: Option<Duration>,
}

/// What the simulation knows of a grant.
#[derive(Clone, Copy, Debug)]
pub(super) struct GrantNote {
    /// When the request reached the server. Any later change of the server's clock can affect the
    /// lease.
    pub(super) asked: Timestamp,
    pub(super) client: u32,
    pub(super) life: u32,
    pub(super) id: LeaseId,
    /// Whether the second copy of a duplicated request was granted, after the first copy was not.
    pub(super) copy: bool,
    /// Whether a task of tokio asked for it.
    pub(super) in_task: bool,
}

/// The number that the server has as an owner of tasks. Clients have the numbers from 1.
pub(super) const SERVER: u32 = 0;

impl World {
    pub(super) fn new(
        truth: VirtualClock,
        settings: Settings,
        server_clock: LocalClock,
        state: State,
    ) -> Self {
        Self {
            truth,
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
        self.truth.now()
    }

    /// Chooses an index below `count`.
    pub(super) fn choose(&self, count: usize) -> usize {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let state = &mut *self.state();
        let chooser = state.scheduler.as_mut().unwrap_or(&mut state.chooser);
        usize::try_from(chooser.below(count)).unwrap_or(0)
    }

    /// Adds a step to the trace.
    pub(super) fn step(&self, step: Step) {
        let now = self.now().as_nanos();
        self.state().trace.add(now, step);
    }
}

impl State {
    pub(super) fn link(&mut self, client: u32) -> Option<&mut Link> {
        let place = usize::try_from(client).ok()?.checked_sub(1)?;
        self.links.get_mut(place)
    }

    /// How long the next message takes.
    pub(super) fn latency(&mut self, longest: Duration) -> Duration {
        const CLASSES: u32 = 8;
        if longest.is_zero() {
            return Duration::ZERO;
        }
        longest.saturating_mul(self.chooser.below(CLASSES)) / (CLASSES - 1)
    }
}

impl Events {
    /// Adds an event. If its time has passed, it happens now.
    pub(super) fn put(&mut self, at: Timestamp, event: Event) {
        self.next += 1;
        self.queue.insert((at, self.next), event);
    }

    /// When the first event is due.
    pub(super) fn next(&self) -> Option<Timestamp> {
        self.queue.keys().next().map(|(at, _)| *at)
    }

    /// Takes the first event that is due.
    pub(super) fn due(&mut self, now: Timestamp) -> Option<Event> {
        self.next().filter(|at| *at <= now)?;
        self.queue.pop_first().map(|(_, event)| event)
    }

    /// When the last of the requests to stores will arrive.
    pub(super) fn last_errand(&self) -> Option<Timestamp> {
        let errands = self.queue.iter().filter(|(_, event)| matches!(event, Event::Errand(_)));
        errands.map(|((at, _), _)| *at).next_back()
    }

    /// Removes and returns the events of faults: the beginnings and the ends that are still to
    /// come.
    pub(super) fn take_ends(&mut self) -> Vec<Event> {
        let ends = |event: &Event| matches!(event, Event::Over(..) | Event::Fault(..));
        let places = self.queue.iter().filter(|(_, event)| ends(event));
        let places: Vec<_> = places.map(|(place, _)| *place).collect();
        places.into_iter().filter_map(|place| self.queue.remove(&place)).collect()
    }
}

/// Starts tasks of the server, or of a client that has not crashed.
pub(super) struct Tasks {
    pub(super) incoming: Incoming,
    pub(super) world: Arc<World>,
    pub(super) client: u32,
    pub(super) life: u32,
    /// The client's tokio runtime. The server has none.
    pub(super) host: Option<Arc<machine::Host>>,
}

impl leasehold::runtime::Spawn for Tasks {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.spawn_for(self.client, task);
    }
}

impl Tasks {
    pub(super) fn spawn_for(&self, owner: u32, task: BoxFuture<'static, ()>) {
        let mut state = self.world.state();
        let lives = state.link(self.client).is_none_or(|link| link.up && link.life == self.life);
        drop(state);
        if lives {
            let task = match self.host.clone() {
                Some(host) => host.of(task),
                None => task,
            };
            self.incoming.push(owner, task);
        }
    }
}

impl std::fmt::Debug for Tasks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tasks").field("client", &self.client).finish_non_exhaustive()
    }
}
