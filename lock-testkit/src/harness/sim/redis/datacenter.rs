//! The servers, Sentinels and network of a run, and the discrete-event queue that drives them.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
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
    setup::{PRIMARY_HOST_NAME, Topology},
    tcp::{Connection, Direction, PendingConnect},
};
use crate::harness::sim::{machine::clock::LocalClock, world::World};

/// The interval of the periodic work of servers, Sentinels and TCP stacks.
pub(super) const TICK: Duration = Duration::from_millis(250);

/// The whole state of a simulated Redis deployment. The sibling modules implement its behaviour.
#[derive(Debug)]
pub(super) struct Datacenter {
    pub(super) setup: SimRedis,
    pub(super) true_clock: VirtualClock,
    wall_clock: LocalClock,
    pub(super) network: Network,

    pub(super) servers: Vec<Server>,
    pub(super) sentinels: Vec<Sentinel>,
    /// The Sentinel failover in progress, until a majority of Sentinels knows its result.
    pub(super) failover: Option<Failover>,
    /// The authoritative configuration. Cluster nodes also have their own copies, which may be
    /// stale.
    pub(super) layout: Layout,
    /// The server that was last replaced as a primary.
    pub(super) old_primary: Option<usize>,
    /// The shard on which a script last changed a lock. A plain `server` in a plan means its
    /// primary.
    pub(super) last_used_shard: usize,
    /// The shards that have ever had an open epoch.
    pub(super) opened_shards: BTreeSet<usize>,

    pub(super) connections: BTreeMap<ConnectionId, Connection>,
    pub(super) pending_connects: Vec<PendingConnect>,
    pub(super) last_connection_id: ConnectionId,

    /// When delayed messages may be delivered, by client and [`Direction`].
    pub(super) delayed_until: BTreeMap<(u32, usize), Timestamp>,
    /// The clients whose connection will be reset after their next script.
    pub(super) lose_reply: BTreeSet<u32>,
    /// For each client, how many scripts it may still send. The last of them is rejected.
    pub(super) script_countdowns: BTreeMap<u32, u32>,
    /// How to undo each active fault, by fault number.
    pub(super) undo: BTreeMap<usize, Undo>,

    /// Pending timers by due time. The sequence number keeps simultaneous timers in FIFO order.
    timers: BTreeMap<(Timestamp, u64), Timer>,
    timer_sequence: u64,
    ticks: usize,

    /// Events that can trigger faults, buffered until the world collects them.
    pub(super) triggers: Vec<ServerTrigger>,
    /// Trace lines, buffered until the world collects them.
    pub(super) trace_lines: Vec<String>,
    /// When a server last lost data, or a replaced primary was last seen running.
    pub(super) last_loss: Option<Timestamp>,
}

/// An event that a fault plan can name as a trigger, such as `heartbeat`.
#[derive(Debug)]
pub(super) struct ServerTrigger {
    pub(super) name: &'static str,
    /// The client involved, if any.
    pub(super) client: Option<u32>,
}

impl ServerTrigger {
    pub(super) const fn of_client(name: &'static str, client: u32) -> Self {
        Self { name, client: Some(client) }
    }
}

/// Work that is scheduled for a fixed time.
#[derive(Debug)]
pub(super) enum Timer {
    Tick,
    Delivery(ConnectionId, Direction),
    /// A busy process becomes free to run its next command.
    Turn(Host),
    /// Keys of a slot move to shard `to`. The first step moves half of them, and the last moves the
    /// rest and reassigns the slot.
    Migration {
        slot: u16,
        to: usize,
        is_last: bool,
    },
}

/// The run state of a server or Sentinel process. Faults can overlap, so each kind is counted.
#[derive(Debug, Default)]
pub(super) struct RunState {
    pub(super) is_up: bool,
    pub(super) started: Timestamp,
    pub(super) freezes: u32,
    /// Active faults that make it reject every command.
    pub(super) throttles: u32,
    pub(super) write_pauses: u32,
    pub(super) auth_failures: u32,
    /// How long each command takes.
    pub(super) command_time: Duration,
    pub(super) busy_until: Timestamp,
    /// The connections that may have a command waiting, in FIFO order.
    pub(super) readable: VecDeque<ConnectionId>,
}

impl RunState {
    pub(super) fn started_at(started: Timestamp) -> Self {
        Self { is_up: true, started, ..Self::default() }
    }

    pub(super) const fn is_running(&self) -> bool {
        self.is_up && self.freezes == 0
    }
}

impl Datacenter {
    pub(super) fn new(setup: &SimRedis, world: &World, seed: u64) -> Self {
        let shard_size = 1 + setup.tuning.replicas;
        let shards = (0..setup.topology.shards())
            .map(|shard| (shard * shard_size..(shard + 1) * shard_size).collect());

        let mut datacenter = Self {
            setup: setup.clone(),
            true_clock: world.true_clock.clone(),
            wall_clock: world.server_clock.clone(),
            network: Network::new(seed, world.settings.latency),
            servers: Vec::new(),
            sentinels: Vec::new(),
            layout: Layout { shards: shards.collect(), ..Layout::default() },
            failover: None,
            old_primary: None,
            last_used_shard: 0,
            opened_shards: BTreeSet::new(),
            connections: BTreeMap::new(),
            pending_connects: Vec::new(),
            last_connection_id: 0,
            delayed_until: BTreeMap::new(),
            lose_reply: BTreeSet::new(),
            script_countdowns: BTreeMap::new(),
            undo: BTreeMap::new(),
            timers: BTreeMap::new(),
            timer_sequence: 0,
            ticks: 0,
            triggers: Vec::new(),
            trace_lines: Vec::new(),
            last_loss: None,
        };

        datacenter.start_servers();
        if setup.topology == Topology::Sentinels {
            datacenter.sentinels.resize_with(Sentinel::COUNT, Sentinel::new);
        }
        datacenter.schedule(Timestamp::ORIGIN, Timer::Tick);
        datacenter
    }

    pub(super) fn now(&self) -> Timestamp {
        self.true_clock.now()
    }

    /// Returns a server's wall-clock time, in µs.
    pub(super) fn wall_time(&self, server: usize) -> u64 {
        let lead = self.setup.tuning.clock_leads.get(server).copied().unwrap_or_default();
        self.setup.wall_clock_ahead + lead + self.wall_clock.now().as_nanos() / 1_000
    }

    pub(super) fn schedule(&mut self, at: Timestamp, timer: Timer) {
        self.timer_sequence += 1;
        self.timers.insert((at, self.timer_sequence), timer);
    }

    pub(super) fn next_event(&self) -> Timestamp {
        self.timers.keys().next().map_or(Timestamp::MAX, |(at, _)| *at)
    }

    /// Fires the earliest timer.
    pub(super) fn advance(&mut self) {
        match self.timers.pop_first().map(|(_, timer)| timer) {
            Some(Timer::Tick) => self.tick(),
            Some(Timer::Delivery(id, direction)) => self.deliver(id, direction),
            Some(Timer::Turn(host)) => self.serve(host),
            Some(Timer::Migration { slot, to, is_last }) => self.migrate(slot, to, is_last),
            None => {}
        }
    }

    fn tick(&mut self) {
        self.ticks += 1;
        self.schedule(self.now() + TICK, Timer::Tick);

        self.tick_connections();
        self.tick_replication();
        match self.setup.topology {
            Topology::Sentinels => self.tick_sentinels(),
            Topology::Cluster => self.tick_cluster(),
            Topology::OneServer | Topology::OneAddress | Topology::Quorum => {}
        }

        self.report(&Event::Tick);
    }

    /// Updates and returns the time of the last data loss. A replaced primary that still runs
    /// counts as an ongoing loss, because its writes will be discarded.
    pub(super) fn update_last_loss(&mut self) -> Option<Timestamp> {
        if (0..self.servers.len()).any(|server| self.is_old_primary(server)) {
            self.last_loss = Some(self.now());
        }
        self.last_loss
    }

    /// Whether periodic work with this interval falls on the current tick. `index` staggers the
    /// processes.
    pub(super) fn is_due(&self, index: usize, interval: Duration) -> bool {
        ((self.ticks + index) as u128).is_multiple_of(interval.as_nanos() / TICK.as_nanos())
    }

    /// Passes an event to the observer, if there is one.
    pub(super) fn report(&self, event: &Event<'_>) {
        if let Some(observer) = &self.setup.tuning.observer {
            observer.observe(event, &View(self));
        }
    }

    pub(super) fn state(&self, host: Host) -> &RunState {
        match host {
            Host::Server(index) => &self.servers[index].state,
            Host::Sentinel(index) => &self.sentinels[index].state,
            Host::Client(_) => unreachable!("the simulator runs the processes of clients itself"),
        }
    }

    pub(super) fn state_mut(&mut self, host: Host) -> &mut RunState {
        match host {
            Host::Server(index) => &mut self.servers[index].state,
            Host::Sentinel(index) => &mut self.sentinels[index].state,
            Host::Client(_) => unreachable!("the simulator runs the processes of clients itself"),
        }
    }

    /// All servers and Sentinels.
    pub(super) fn hosts(&self) -> impl Iterator<Item = Host> + use<> {
        let sentinels = (0..self.sentinels.len()).map(Host::Sentinel);
        (0..self.servers.len()).map(Host::Server).chain(sentinels)
    }

    /// Whether two servers or Sentinels are both running and can reach each other.
    pub(super) fn can_communicate(&self, one: Host, other: Host) -> bool {
        self.state(one).is_running()
            && self.state(other).is_running()
            && self.network.is_connected(one, other)
    }

    /// Returns a shard's primary according to the authoritative layout.
    pub(super) fn primary(&self, shard: usize) -> usize {
        self.layout.shards[shard][0]
    }

    /// Whether a server still acts as a primary although it has been replaced.
    pub(super) fn is_old_primary(&self, index: usize) -> bool {
        let server = &self.servers[index];
        server.state.is_up && server.replica_of.is_none() && self.primary(server.shard) != index
    }

    /// Simulates a client's DNS lookup.
    pub(super) fn resolve(&mut self, client: u32, name: &str) -> Option<Host> {
        if name != PRIMARY_HOST_NAME {
            return self.hosts().find(|host| host.name() == name);
        }

        // While a replaced primary runs, some lookups still return it.
        let client = Host::Client(client);
        let primary = Host::Server(self.primary(0));
        let old = self.old_primary.filter(|old| self.is_old_primary(*old)).map(Host::Server);
        let is_stale = |_: &Host| {
            !self.network.is_connected(client, primary)
                || self.network.random(client).is_multiple_of(3)
        };
        Some(old.filter(is_stale).unwrap_or(primary))
    }
}
