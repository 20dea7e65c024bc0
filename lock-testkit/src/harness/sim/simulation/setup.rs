//! Validates the plan, and builds the initial state of a run.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use leasehold::{__internal::Excerpt, Runtime, Timestamp, VirtualClock};

use super::{Sim, choices::Chooser};
use crate::{
    bounds::{at_most, require},
    execute::Executor,
    harness::sim::{
        faults::triggers::Triggers,
        leases::{
            ledger::{Claims, ServerLeases, Waits},
            reliance::Callers,
        },
        machine::clock::LocalClock,
        outcome::{coverage::Coverage, trace::Trace},
        plan::{Action, Fault, MAX_PLAN_LEN},
        server::Server,
        world::{ClientHost, Event, EventQueue, SERVER, ServerHost, Spawner, State, World},
    },
    history::Recording,
    split_mix::mix,
};

/// Everything that the driver needs to start a run.
pub(super) struct Components {
    pub(super) world: Arc<World>,
    pub(super) server: Arc<Server>,
    /// The history as the clients see it.
    pub(super) recording: Recording,
    pub(super) executor: Executor<'static>,
}

/// Clocks start at one day, which leaves room to step them backwards.
const CLOCKS_START: Timestamp = Timestamp::from_nanos(86_400_000_000_000);

impl Sim {
    /// Panics if the plan is too long, or if one of its faults can never take effect on these
    /// servers, since the run would pass without testing it.
    pub(super) fn check_plan(&self) {
        require(at_most("number of faults", self.plan.faults.len(), MAX_PLAN_LEN));
        for line in &self.plan.faults {
            if let Some(error) = self.validation_error(line) {
                panic!("invalid fault plan: {error}, fault=`{}`", Excerpt(line));
            }
        }
    }

    /// Returns why `line` can never take effect on these servers, or `None` if it can.
    pub(crate) fn validation_error(&self, line: &Fault) -> Option<String> {
        const NO_REDIS: &str = "this fault needs a simulated Redis, so turn on the feature `redis` \
            of leasehold-testkit and call `on_redis`";
        match &self.settings.deploy {
            Some(deploy) => deploy.validation_error(line),
            None => line.needs_redis().then(|| NO_REDIS.to_owned()),
        }
    }

    pub(super) fn set_up(&self) -> Components {
        let true_clock = VirtualClock::new();
        let executor = Executor::default();
        let mut chooser = match &self.choices {
            Some(choices) => Chooser::replaying(choices.clone()),
            None => Chooser::seeded(mix(self.seed)),
        };
        let server_clock = LocalClock::new(&true_clock, CLOCKS_START, 0);
        let clients = self.plan.clients_of(self.clients);
        let client_hosts: Vec<_> =
            (0..clients).map(|_| self.new_client_host(&true_clock, &mut chooser)).collect();

        let state = State {
            chooser,
            scheduler: self.settings.deploy.as_ref().map(|_| Chooser::seeded(mix(!self.seed))),
            triggers: Triggers::new(&self.plan, self.settings.ttl),
            stormy: true,
            events: self.timed_faults(),
            commands: VecDeque::new(),
            client_hosts,
            server: ServerHost::default(),
            calls: BTreeMap::new(),
            last_call: 0,
            grants: BTreeMap::new(),
            last_granted: None,
            lost_releases: BTreeSet::new(),
            parked: BTreeSet::new(),
            late_releases: BTreeMap::new(),
            claims: Claims::default(),
            leases: ServerLeases::default(),
            callers: Callers::default(),
            waits: Waits::new(self.deadlocks.then(|| self.settings.ttl / 6), self.follows_queues),
            last_request: Timestamp::ORIGIN,
            store_latency: Duration::ZERO,
            coverage: Coverage::default(),
            trace: Trace::default(),
            fault_notes: Vec::new(),
            findings: Vec::new(),
            store_panic: None,
        };

        let settings = self.settings.clone();
        let world = Arc::new(World::new(true_clock.clone(), settings, server_clock.clone(), state));
        if let Some(deploy) = &self.settings.deploy {
            world.deployment.get_or_init(|| deploy.deploy(&world, self.seed));
        }

        let spawner = Spawner {
            incoming: executor.incoming().clone(),
            world: Arc::clone(&world),
            client: SERVER,
            life: 0,
            tokio_context: None,
        };
        let spawner = Arc::new(spawner);
        let runtime =
            Runtime::new(Arc::new(server_clock), self.entropy(0), Arc::clone(&spawner) as _);
        let true_time = Runtime::new(Arc::new(true_clock), self.entropy(1), spawner);
        let server = Server::new(
            Arc::clone(&self.start),
            runtime,
            Recording::in_process(&true_time),
            usize::try_from(clients).unwrap_or(1),
            self.settings.quarantine(),
            self.max_snapshots(),
        );

        let recording = Recording::new(&true_time);
        Components { world, server: Arc::new(server), recording, executor }
    }

    /// Creates a client's host, with a randomly chosen clock drift and offset.
    fn new_client_host(&self, true_clock: &VirtualClock, chooser: &mut Chooser) -> ClientHost {
        let max_ppm = i32::try_from(self.drift_ppm).unwrap_or(0);
        let drifts = [0, max_ppm, -max_ppm, max_ppm / 2, -max_ppm / 2];
        let index = usize::try_from(chooser.below(5)).unwrap_or(0);
        let ppm = drifts.get(index).copied().unwrap_or(0);

        let ahead = self.settings.clock_offset().saturating_mul(chooser.below(4)) / 3;
        let start = CLOCKS_START + ahead;

        ClientHost {
            clock: LocalClock::new(true_clock, start, ppm),
            wall: LocalClock::new(true_clock, start, ppm),
            ahead,
            unsent: Vec::new(),
            is_up: false,
            will_start: true,
            is_closing: false,
            lockers: Vec::new(),
            drift_allowance: None,
            life: 0,
            pauses: 0,
            blocks: 0,
            partitions: 0,
            last_request: Timestamp::ORIGIN,
            last_reply: Timestamp::ORIGIN,
            listeners: Arc::default(),
        }
    }

    /// Returns an event queue with the faults that have a fixed time.
    fn timed_faults(&self) -> EventQueue {
        let mut events = EventQueue::default();
        for (at, index) in Triggers::new(&self.plan, self.settings.ttl).timed(self.settings.ttl) {
            events.schedule(Timestamp::ORIGIN + at, Event::Fault { index, subject: None });
        }
        events
    }

    /// How many old states of the server must be kept for failovers.
    fn max_snapshots(&self) -> usize {
        let lost = self.plan.faults.iter().map(|line| match line.what {
            Action::Failover { lost, .. } => lost,
            _ => 0,
        });
        usize::try_from(lost.max().unwrap_or(0)).unwrap_or(0)
    }
}
