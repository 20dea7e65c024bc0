//! Sets up the parts of a run.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use leasehold::{Runtime, Timestamp, VirtualClock};

use super::Sim;
use crate::{
    execute::Executor,
    generate::mix,
    record::Recording,
    sim::{
        armed::Armed,
        choices::Chooser,
        clock::LocalClock,
        coverage::Coverage,
        ledger::Claims,
        ledger::Tenures,
        ledger::Waits,
        plan::{Line, What},
        server::Server,
        trace::Trace,
        world::{Event, Events, Host, Link, SERVER, State, Tasks, World},
    },
};

/// The parts of a run.
pub(super) struct Stage {
    pub(super) world: Arc<World>,
    pub(super) server: Arc<Server>,
    /// The requests of the clients and the answers that they receive.
    pub(super) clients: Recording,
    pub(super) executor: Executor<'static>,
}

/// What the clocks of machines show at the start: a day, so that they can be set back.
const CLOCKS_START: Timestamp = Timestamp::from_nanos(86_400_000_000_000);

impl Sim {
    /// Panics if a fault of the plan can never happen on these servers. The run would pass without
    /// having tried it.
    pub(super) fn check_plan(&self) {
        for line in self.plan.lines() {
            if let Some(objection) = self.objection_to(&line) {
                panic!("invalid fault plan: {objection}, fault=`{line}`");
            }
        }
    }

    /// Why this line can never happen on these servers, if that is so.
    pub(crate) fn objection_to(&self, line: &Line) -> Option<String> {
        const NO_REDIS: &str = "this fault needs a simulated Redis, so turn on the feature `redis` \
            of leasehold-testkit and call `on_redis`";
        match &self.settings.deploy {
            Some(deploy) => deploy.objection_to(line),
            None => line.needs_redis().then(|| NO_REDIS.to_owned()),
        }
    }

    pub(super) fn stage(&self) -> Stage {
        let truth = VirtualClock::new();
        let executor = Executor::default();
        let mut chooser = match &self.choices {
            Some(choices) => Chooser::given(choices.clone()),
            None => Chooser::seeded(mix(self.seed)),
        };
        let server_clock = LocalClock::new(&truth, CLOCKS_START, 0);
        let clients = self.plan.clients_of(self.clients);
        let links: Vec<_> = (0..clients).map(|_| self.link(&truth, &mut chooser)).collect();
        let state = State {
            chooser,
            scheduler: self.settings.deploy.as_ref().map(|_| Chooser::seeded(mix(!self.seed))),
            armed: Armed::new(&self.plan, self.settings.ttl),
            stormy: true,
            events: self.events(),
            orders: VecDeque::new(),
            links,
            host: Host::default(),
            calls: BTreeMap::new(),
            next_call: 0,
            grants: BTreeMap::new(),
            last_granted: None,
            lost_releases: BTreeSet::new(),
            claims: Claims::default(),
            tenures: Tenures::default(),
            waits: Waits::new(self.deadlocks.then(|| self.settings.ttl / 6), self.follows_queues),
            last_request: Timestamp::ORIGIN,
            store_latency: Duration::ZERO,
            coverage: Coverage::default(),
            trace: Trace::default(),
            notes: Vec::new(),
            findings: Vec::new(),
        };
        let settings = self.settings.clone();
        let world = Arc::new(World::new(truth.clone(), settings, server_clock.clone(), state));
        if let Some(deploy) = &self.settings.deploy {
            world.deployment.get_or_init(|| deploy.deploy(&world, self.seed));
        }
        let tasks = Tasks {
            incoming: executor.incoming().clone(),
            world: Arc::clone(&world),
            client: SERVER,
            life: 0,
            host: None,
        };
        let tasks = Arc::new(tasks);
        let runtime =
            Runtime::new(Arc::new(server_clock), self.entropy(0), Arc::clone(&tasks) as _);
        let true_time = Runtime::new(Arc::new(truth), self.entropy(1), tasks);
        let server = Server::new(
            Arc::clone(&self.start),
            runtime,
            Recording::in_process(&true_time),
            usize::try_from(clients).unwrap_or(1),
            self.settings.quarantine(),
            self.copies(),
        );
        let clients = Recording::new(&true_time);
        Stage { world, server: Arc::new(server), clients, executor }
    }

    fn link(&self, truth: &VirtualClock, chooser: &mut Chooser) -> Link {
        let most = i32::try_from(self.drift_ppm).unwrap_or(0);
        let ppm = [0, most, -most, most / 2, -most / 2];
        let place = usize::try_from(chooser.below(5)).unwrap_or(0);
        let ppm = ppm.get(place).copied().unwrap_or(0);
        let ahead = self.settings.clock_offset().saturating_mul(chooser.below(4)) / 3;
        let start = CLOCKS_START + ahead;
        Link {
            clock: LocalClock::new(truth, start, ppm),
            wall: LocalClock::new(truth, start, ppm),
            ahead,
            unsent: Vec::new(),
            up: false,
            returns: true,
            is_closing: false,
            lockers: Vec::new(),
            life: 0,
            pauses: 0,
            blocks: 0,
            cuts: 0,
            last_request: Timestamp::ORIGIN,
            last_reply: Timestamp::ORIGIN,
            listeners: Arc::default(),
        }
    }

    /// The faults that happen at a fixed time.
    fn events(&self) -> Events {
        let mut events = Events::default();
        for (at, place) in Armed::new(&self.plan, self.settings.ttl).timed(self.settings.ttl) {
            events.put(Timestamp::ORIGIN + at, Event::Fault(place, None));
        }
        events
    }

    /// How many old states of the server must be kept for failovers.
    fn copies(&self) -> usize {
        let lost = self.plan.lines().map(|line| match line.what {
            What::Failover { lost, .. } => lost,
            _ => 0,
        });
        usize::try_from(lost.max().unwrap_or(0)).unwrap_or(0)
    }
}
