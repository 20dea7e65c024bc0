//! All servers and Sentinels of a run, their network, and what is to happen next.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    task::Waker,
    time::Duration,
};

use leasehold::{Clock as _, Timestamp, VirtualClock};

use super::{
    Event, SimRedis, View,
    faults::Undo,
    network::{Host, Network},
    process::{ConnectionId, Layout},
    replication::Server,
    sentinel::{Failover, Sentinel},
    setup::{ADDRESS, Topology},
    tcp::{Connection, Direction},
};
use crate::sim::{clock::LocalClock, world::World};

/// How often servers, Sentinels and kernels do what they do by themselves.
pub(super) const TICK: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Site {
    pub(super) setup: SimRedis,
    pub(super) truth: VirtualClock,
    wall_clock: LocalClock,
    pub(super) network: Network,
    pub(super) servers: Vec<Server>,
    pub(super) sentinels: Vec<Sentinel>,
    /// The failover that a Sentinel leads, until most of them know of it.
    pub(super) failover: Option<Failover>,
    /// The latest configuration. Only in a Cluster do the servers have one too.
    pub(super) layout: Layout,
    /// The server that was last replaced as a primary.
    pub(super) old_primary: Option<usize>,
    /// The shard on which a script has last changed a lock.
    pub(super) last_used: usize,
    /// The shards that have ever had an open epoch.
    pub(super) opened_shards: BTreeSet<usize>,
    pub(super) connections: BTreeMap<ConnectionId, Connection>,
    /// The attempts to connect whose packets are lost.
    pub(super) dials: Vec<(u32, Host, Waker)>,
    /// How many connections there have been.
    pub(super) opened: u64,
    /// Until when the messages of a client wait, for each direction.
    pub(super) held: BTreeMap<(u32, usize), Timestamp>,
    /// The clients whose connection is reset after its next command.
    pub(super) lose_reply: BTreeSet<u32>,
    /// For each client, a countdown of its scripts. The one that reaches zero is refused.
    pub(super) refused_scripts: BTreeMap<u32, u32>,
    /// What the end of each fault does, by its number.
    pub(super) undo: BTreeMap<usize, Undo>,
    agenda: BTreeMap<(Timestamp, u64), Due>,
    scheduled: u64,
    ticks: usize,
    /// The moments that plans can aim at, each with its client, until the world takes them.
    pub(super) occasions: Vec<(&'static str, u32)>,
    /// The lines for the trace, until the world takes them.
    pub(super) news: Vec<String>,
    /// When a server has last lost data, or an old primary was last seen to go on.
    pub(super) last_loss: Option<Timestamp>,
}

/// What happens at a set time.
#[derive(Debug)]
pub(super) enum Due {
    Tick,
    Delivery(ConnectionId, Direction),
    /// A starved process has time for its next command.
    Turn(Host),
    /// The names of a slot follow it to this shard: half of them, or else all and the slot.
    Migration {
        slot: u16,
        to: usize,
        is_last: bool,
    },
}

/// How the process of a server or a Sentinel runs.
#[derive(Debug, Default)]
pub(super) struct Unit {
    pub(super) is_up: bool,
    pub(super) started: Timestamp,
    /// How many faults freeze it, and how many make it refuse everything.
    pub(super) freezes: u32,
    pub(super) throttles: u32,
    /// How many make it hold its writes back, and how many make it refuse logins.
    pub(super) write_pauses: u32,
    pub(super) login_refusals: u32,
    /// How long each command takes, and when the last one is done.
    pub(super) cost: Duration,
    pub(super) busy_until: Timestamp,
    /// The connections that may have a command for it, in the order of their turns.
    pub(super) readable: VecDeque<ConnectionId>,
}

impl Unit {
    pub(super) fn started_at(started: Timestamp) -> Self {
        Self { is_up: true, started, ..Self::default() }
    }

    pub(super) const fn runs(&self) -> bool {
        self.is_up && self.freezes == 0
    }
}

impl Site {
    pub(super) fn new(setup: &SimRedis, world: &World, seed: u64) -> Self {
        let (shards, size) = (setup.topology.shards(), 1 + setup.tuning.replicas);
        let shards = (0..shards).map(|shard| (shard * size..(shard + 1) * size).collect());
        let mut site = Self {
            setup: setup.clone(),
            truth: world.truth.clone(),
            wall_clock: world.server_clock.clone(),
            network: Network::new(seed, world.settings.latency),
            servers: Vec::new(),
            sentinels: Vec::new(),
            layout: Layout { shards: shards.collect(), ..Layout::default() },
            failover: None,
            old_primary: None,
            last_used: 0,
            opened_shards: BTreeSet::new(),
            connections: BTreeMap::new(),
            dials: Vec::new(),
            opened: 0,
            held: BTreeMap::new(),
            lose_reply: BTreeSet::new(),
            refused_scripts: BTreeMap::new(),
            undo: BTreeMap::new(),
            agenda: BTreeMap::new(),
            scheduled: 0,
            ticks: 0,
            occasions: Vec::new(),
            news: Vec::new(),
            last_loss: None,
        };
        site.start_servers();
        if setup.topology == Topology::Sentinels {
            site.sentinels.resize_with(Sentinel::COUNT, Sentinel::at_first);
        }
        site.schedule(Timestamp::ORIGIN, Due::Tick);
        site
    }

    pub(super) fn now(&self) -> Timestamp {
        self.truth.now()
    }

    /// What a server's clock shows, in µs.
    pub(super) fn wall_time(&self, server: usize) -> u64 {
        let lead = self.setup.tuning.clock_leads.get(server).copied().unwrap_or_default();
        self.setup.wall_clock_ahead + lead + self.wall_clock.now().as_nanos() / 1_000
    }

    pub(super) fn schedule(&mut self, at: Timestamp, due: Due) {
        self.scheduled += 1;
        self.agenda.insert((at, self.scheduled), due);
    }

    pub(super) fn next_event(&self) -> Timestamp {
        self.agenda.keys().next().map_or(Timestamp::MAX, |(at, _)| *at)
    }

    pub(super) fn advance(&mut self) {
        match self.agenda.pop_first().map(|(_, due)| due) {
            Some(Due::Tick) => self.tick(),
            Some(Due::Delivery(id, direction)) => self.deliver(id, direction),
            Some(Due::Turn(host)) => self.serve(host),
            Some(Due::Migration { slot, to, is_last }) => self.migrate(slot, to, is_last),
            None => {}
        }
    }

    fn tick(&mut self) {
        self.ticks += 1;
        self.schedule(self.now() + TICK, Due::Tick);
        self.keep_connections();
        self.keep_replicas();
        match self.setup.topology {
            Topology::Sentinels => self.keep_sentinels(),
            Topology::Cluster => self.keep_cluster(),
            Topology::OneServer | Topology::OneAddress | Topology::Quorum => {}
        }
        self.report(&Event::Tick);
    }

    /// When data was last lost. What an old primary stores is lost from the start.
    pub(super) fn last_loss(&mut self) -> Option<Timestamp> {
        if (0..self.servers.len()).any(|server| self.is_old_primary(server)) {
            self.last_loss = Some(self.now());
        }
        self.last_loss
    }

    /// Whether the unit with this index has its turn now for what it does at this interval.
    pub(super) fn is_due(&self, index: usize, interval: Duration) -> bool {
        ((self.ticks + index) as u128).is_multiple_of(interval.as_nanos() / TICK.as_nanos())
    }

    pub(super) fn report(&self, event: &Event<'_>) {
        if let Some(observer) = &self.setup.tuning.observer {
            observer.observe(event, &View(self));
        }
    }

    pub(super) fn unit(&self, host: Host) -> &Unit {
        match host {
            Host::Server(index) => &self.servers[index].unit,
            Host::Sentinel(index) => &self.sentinels[index].unit,
            Host::Client(_) => unreachable!("the simulator runs the processes of clients itself"),
        }
    }

    pub(super) fn unit_mut(&mut self, host: Host) -> &mut Unit {
        match host {
            Host::Server(index) => &mut self.servers[index].unit,
            Host::Sentinel(index) => &mut self.sentinels[index].unit,
            Host::Client(_) => unreachable!("the simulator runs the processes of clients itself"),
        }
    }

    /// All servers and Sentinels.
    pub(super) fn hosts(&self) -> impl Iterator<Item = Host> + use<> {
        let sentinels = (0..self.sentinels.len()).map(Host::Sentinel);
        (0..self.servers.len()).map(Host::Server).chain(sentinels)
    }

    /// Whether two servers or Sentinels answer each other.
    pub(super) fn talk(&self, one: Host, other: Host) -> bool {
        self.unit(one).runs() && self.unit(other).runs() && self.network.connects(one, other)
    }

    /// The rightful primary of a shard.
    pub(super) fn primary(&self, shard: usize) -> usize {
        self.layout.shards[shard][0]
    }

    /// Whether a server takes itself for a primary, although it was replaced.
    pub(super) fn is_old_primary(&self, index: usize) -> bool {
        let server = &self.servers[index];
        server.unit.is_up && server.follows.is_none() && self.primary(server.shard) != index
    }

    /// The host to which a name leads this client.
    pub(super) fn resolve(&mut self, client: u32, name: &str) -> Option<Host> {
        if name != ADDRESS {
            return self.hosts().find(|host| host.name() == name);
        }
        // While an old primary goes on, the name still leads there for some.
        let (client, primary) = (Host::Client(client), Host::Server(self.primary(0)));
        let old = self.old_primary.filter(|old| self.is_old_primary(*old)).map(Host::Server);
        let is_stale = |_: &Host| {
            !self.network.connects(client, primary) || self.network.draw(client).is_multiple_of(3)
        };
        Some(old.filter(is_stale).unwrap_or(primary))
    }
}
