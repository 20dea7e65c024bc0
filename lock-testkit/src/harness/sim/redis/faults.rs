//! Injects a plan's faults into the simulated Redis, and heals them.

use std::time::Duration;

use leasehold::Timestamp;

use super::{
    Event,
    datacenter::Datacenter,
    network::{Delay, Host, Partition},
    process::Data,
    setup::Topology,
    tcp::Direction,
};
use crate::harness::sim::{
    plan::{Change, Keeps, Leg, Place, RedisFault, Who},
    server::deployment::Injection,
};

/// What to do when a fault ends, besides removing its partitions and delays.
#[derive(Debug)]
pub(super) enum Undo {
    Start(Host),
    Thaw(Host),
    Unstarve(Host, Duration),
    Unthrottle(Host),
    ResumeWrites(Host),
    AcceptLogins(Host),
    /// An old primary behind one address stops serving.
    Demote(usize),
    /// A replica takes over from this server, which then starts again.
    Replace(usize),
}

/// The parameters of a run that are needed to resolve a fault's durations and targets.
#[derive(Clone, Copy)]
pub(super) struct Scope {
    pub(super) ttl: Duration,
    pub(super) clients: u32,
}

impl Datacenter {
    /// Injects a fault. [`Self::heal`] ends it.
    pub(super) fn inject(&mut self, injection: &Injection, Scope { ttl, clients }: Scope) {
        let Injection { number, duration, holder, .. } = *injection;
        let clients_of = |who| match who {
            Who::Holder => holder.into_iter().collect(),
            Who::Client(client) => vec![client],
            Who::Clients | Who::Server => (1..=clients).collect::<Vec<_>>(),
        };
        let hosts_of = |datacenter: &Self, places: &[Place]| -> Vec<Host> {
            let hosts = places.iter().flat_map(|place| match place {
                Place::Clients(clients) => {
                    clients_of(*clients).into_iter().map(Host::Client).collect()
                }
                Place::Servers => datacenter.hosts().collect(),
                place => Vec::from_iter(datacenter.host_at(*place)),
            });
            hosts.collect()
        };

        match &injection.fault {
            RedisFault::Isolate(places) => {
                let inside = hosts_of(self, places);
                let mut outside = hosts_of(self, &[Place::Clients(Who::Clients), Place::Servers]);
                outside.retain(|host| !inside.contains(host));
                self.partition(number, inside, outside, true);
            }
            RedisFault::Cut { from, to, both_ways } => {
                self.partition(number, hosts_of(self, from), hosts_of(self, to), *both_ways);
            }
            RedisFault::Slow(clients, by) => {
                for client in clients_of(*clients) {
                    self.network.delays.push(Delay { fault: number, client, max: by.of(ttl) });
                }
            }
            RedisFault::Reset { who: clients, subscriptions } => {
                for client in clients_of(*clients) {
                    self.reset_client(client, *subscriptions);
                }
            }
            RedisFault::Mute(clients) => {
                for client in clients_of(*clients) {
                    self.mute(client);
                }
            }
            RedisFault::RefuseScript(nth, clients) => {
                for client in clients_of(*clients) {
                    self.script_countdowns.insert(client, *nth);
                }
            }
            RedisFault::Message(leg, change) => {
                if let Some(client) = holder {
                    self.inject_message_fault(client, *leg, *change, ttl);
                }
            }
            fault => {
                let undo = self.inject_into_process(fault, duration, ttl);
                self.undo.extend(undo.map(|undo| (number, undo)));
            }
        }

        self.report(&Event::Tick);
    }

    /// Injects a fault into one server or Sentinel. Returns how to undo it, or `None` if it had no
    /// target or needs no undoing.
    fn inject_into_process(
        &mut self,
        fault: &RedisFault,
        duration: Duration,
        ttl: Duration,
    ) -> Option<Undo> {
        let live_host = |place| self.host_at(place).filter(|host| self.state(*host).is_up);
        let live_server = |place| live_host(place).and_then(server_index);

        match *fault {
            RedisFault::Stop { place, keeps, silently } => {
                let host = live_host(place)?;
                let kept_until = match keeps {
                    Keeps::Everything => Timestamp::MAX,
                    Keeps::Nothing => Timestamp::ORIGIN,
                    Keeps::AllBut(span) => self.now().before(span.of(ttl)),
                };
                self.stop(host, kept_until, silently);
                return Some(Undo::Start(host));
            }
            RedisFault::Freeze(place) => {
                let host = live_host(place)?;
                self.state_mut(host).freezes += 1;
                return Some(Undo::Thaw(host));
            }
            RedisFault::Starve(place, by) => {
                let host = live_host(place)?;
                self.state_mut(host).command_time += by.of(ttl);
                return Some(Undo::Unstarve(host, by.of(ttl)));
            }
            RedisFault::Throttle(place) => {
                let host = live_host(place)?;
                self.state_mut(host).throttles += 1;
                return Some(Undo::Unthrottle(host));
            }
            RedisFault::HoldWrites(place) => {
                let host = live_host(place)?;
                self.state_mut(host).write_pauses += 1;
                return Some(Undo::ResumeWrites(host));
            }
            RedisFault::RefuseLogins(place) => {
                let host = live_host(place)?;
                self.state_mut(host).auth_failures += 1;
                return Some(Undo::AcceptLogins(host));
            }
            RedisFault::Flush(place) => {
                let index =
                    live_server(place).filter(|index| self.servers[*index].replica_of.is_none())?;
                let server = &mut self.servers[index];
                server.process.data = Data::default();
                server.is_open = false;
                server.process.flushes += 1;

                self.last_loss = Some(self.now());
                self.commit(index, 0);
                self.report(&Event::Flushed { server: index });
            }
            RedisFault::FlushScripts(place) => {
                let server = live_server(place)?;
                self.servers[server].process.scripts.clear();
                self.report(&Event::ScriptsFlushed { server });
            }
            RedisFault::Promote(place) => {
                let shard = self.servers.get(self.host_at(place).and_then(server_index)?)?.shard;
                return self.manual_failover(shard);
            }
            RedisFault::FailOver { lost } => {
                return Some(self.crash_primary(live_server(Place::Server(None))?, lost));
            }
            RedisFault::Move { slot, to } if self.setup.topology == Topology::Cluster => {
                let shard = self.servers[live_server(to)?].shard;
                self.begin_migration(slot, shard, duration);
            }
            _ => {}
        }
        None
    }

    /// Ends the fault with this number.
    pub(super) fn heal(&mut self, number: usize) {
        self.network.partitions.retain(|partition| partition.fault != number);
        let delays: Vec<_> =
            self.network.delays.extract_if(.., |delay| delay.fault == number).collect();
        if self.setup.tuning.catches_up {
            for delay in delays {
                self.catch_up(delay.client);
            }
        }

        match self.undo.remove(&number) {
            Some(Undo::Start(host)) => self.restart(host),
            Some(Undo::Thaw(host)) => self.thaw(host),
            Some(Undo::Unstarve(host, command_time)) => {
                self.state_mut(host).command_time -= command_time;
            }
            Some(Undo::Unthrottle(host)) => self.state_mut(host).throttles -= 1,
            Some(Undo::ResumeWrites(host)) => self.resume_writes(host),
            Some(Undo::AcceptLogins(host)) => self.state_mut(host).auth_failures -= 1,
            Some(Undo::Demote(old)) => self.demote(old),
            Some(Undo::Replace(old)) => {
                let shard = self.servers[old].shard;
                if self.primary(shard) == old {
                    self.force_failover(shard);
                    self.demote(old);
                }
                self.restart(Host::Server(old));
            }
            None => {}
        }

        self.report(&Event::Tick);
    }

    /// Resolves a plan's name for a server or Sentinel to the host that currently has that role.
    fn host_at(&self, place: Place) -> Option<Host> {
        let index = |number: u32| usize::try_from(number - 1).ok();
        let primaries = || self.layout.shards.iter().map(|members| members[0]);

        match place {
            Place::Server(None) => Some(Host::Server(self.primary(self.last_used_shard))),
            Place::Server(Some(number)) => primaries().nth(index(number)?).map(Host::Server),
            Place::OldServer => self.old_primary.map(Host::Server),
            Place::Replica(number) => {
                let mut replicas = (0..self.servers.len())
                    .filter(|server| primaries().all(|primary| primary != *server));
                replicas.nth(index(number)?).map(Host::Server)
            }
            Place::Sentinel(number) => {
                index(number).filter(|index| *index < self.sentinels.len()).map(Host::Sentinel)
            }
            Place::Clients(_) | Place::Servers => None,
        }
    }

    /// The replicas that could take over in a shard.
    pub(super) fn replicas_of(&self, shard: usize) -> impl Iterator<Item = usize> {
        let is_eligible = |index: &usize| {
            self.servers[*index].replica_of.is_some() && self.servers[*index].state.is_running()
        };
        self.layout.shards[shard].iter().copied().filter(is_eligible)
    }

    fn partition(&mut self, number: usize, from: Vec<Host>, to: Vec<Host>, both_ways: bool) {
        if both_ways {
            self.network.partitions.push(Partition {
                fault: number,
                from: to.clone(),
                to: from.clone(),
            });
        }
        self.network.partitions.push(Partition { fault: number, from, to });
    }

    /// Resets a client's Pub/Sub connections if `subscriptions` is set, and otherwise all its
    /// others.
    fn reset_client(&mut self, client: u32, subscriptions: bool) {
        let is_subscribed = |id| {
            self.servers
                .iter()
                .flat_map(|server| &server.process.subscriptions)
                .any(|(_, subscriber)| *subscriber == id)
        };
        let affected = self.connections_where(|id, connection| {
            connection.client == client && is_subscribed(id) == subscriptions
        });

        for id in affected {
            self.reset(id);
        }
    }

    /// Maps a message fault to what TCP allows. A loss or a duplicate becomes a connection reset,
    /// after which the backend retries. A reordering becomes a delay.
    fn inject_message_fault(&mut self, client: u32, leg: Leg, change: Change, ttl: Duration) {
        match (leg, change) {
            (Leg::Request, Change::Lose) => self.reset_client(client, false),
            (_, Change::Lose | Change::Duplicate(_)) => _ = self.lose_reply.insert(client),
            (_, Change::Delay(span) | Change::Reorder(span)) => {
                let direction =
                    if leg == Leg::Request { Direction::ToServer } else { Direction::ToClient };
                let until = self.now() + span.of(ttl);
                let delayed_until =
                    self.delayed_until.entry((client, direction as usize)).or_default();
                *delayed_until = until.max(*delayed_until);
            }
        }
    }

    /// Ends a process. A server keeps the data that it had at `kept_until`.
    fn stop(&mut self, host: Host, kept_until: Timestamp, silently: bool) {
        self.close_all(host, silently);
        self.network.powered_off.extend(silently.then_some(host));

        let now = self.now();
        let state = self.state_mut(host);
        state.is_up = false;
        state.readable.clear();

        let Host::Server(index) = host else { return };
        self.leave_primary(index);
        let server = &mut self.servers[index];
        server.rewind(kept_until);
        server.synced_at = server.synced_at.min(kept_until);
        if kept_until == Timestamp::ORIGIN {
            server.process.data = Data::default();
        }

        if kept_until < now {
            self.last_loss = Some(now);
        }
        self.report(&Event::Stopped { server: index, kept_until, silently });
    }

    fn restart(&mut self, host: Host) {
        let now = self.now();
        self.network.powered_off.remove(&host);
        match host {
            Host::Server(index) => self.start(index),
            Host::Sentinel(index) => self.sentinels[index].restart(now),
            Host::Client(_) => {}
        }
    }

    fn thaw(&mut self, host: Host) {
        let now = self.now();
        self.state_mut(host).freezes -= 1;
        match host {
            Host::Server(index) => self.read_acks(index),
            Host::Sentinel(index) => self.sentinels[index].read_hellos(now),
            Host::Client(_) => {}
        }
        self.serve(host);
    }

    fn resume_writes(&mut self, host: Host) {
        self.state_mut(host).write_pauses -= 1;
        for id in self.connections_where(|_, open| open.host == host && open.is_open_at_server) {
            self.on_readable(host, id);
        }
    }

    /// Stops a primary, and rolls back its last `lost` writes on the whole shard.
    fn crash_primary(&mut self, primary: usize, lost: u32) -> Undo {
        let before = self.servers[primary].before_writes(lost.try_into().unwrap_or(usize::MAX));
        let kept_until = before.unwrap_or(Timestamp::MAX);
        self.stop(Host::Server(primary), kept_until, false);

        for replica in self.replicas_of(self.servers[primary].shard).collect::<Vec<_>>() {
            let replica = &mut self.servers[replica];
            replica.rewind(kept_until);
            replica.synced_at = replica.synced_at.min(kept_until);
        }
        Undo::Replace(primary)
    }

    /// Performs a failover as an operator of this topology would request it.
    fn manual_failover(&mut self, shard: usize) -> Option<Undo> {
        let old = self.primary(shard);
        match self.setup.topology {
            Topology::Sentinels => self.manual_sentinel_failover(),
            // The primary pauses its clients until its replica has all its writes. If it does not
            // take part, the failover is forced.
            Topology::Cluster => {
                self.replicate(old);
                self.elect(shard);
            }
            Topology::OneAddress => self.force_failover(shard),
            Topology::OneServer | Topology::Quorum => {}
        }

        (self.setup.topology == Topology::OneAddress && self.primary(shard) != old)
            .then_some(Undo::Demote(old))
    }

    /// Promotes the most up-to-date replica without an election, and reconfigures all but the old
    /// primary.
    fn force_failover(&mut self, shard: usize) {
        let Some(new) =
            self.replicas_of(shard).max_by_key(|replica| self.servers[*replica].synced_at)
        else {
            return;
        };

        self.failover = None;
        self.promote(new);
        for index in 0..self.servers.len() {
            if self.servers[index].shard == shard && self.servers[index].replica_of.is_some() {
                self.follow(index, new);
            }
        }

        self.update_sentinels();
        self.broadcast(new);
    }

    fn demote(&mut self, old: usize) {
        let primary = self.primary(self.servers[old].shard);
        if primary != old {
            self.follow(old, primary);
        }
    }
}

const fn server_index(host: Host) -> Option<usize> {
    if let Host::Server(index) = host { Some(index) } else { None }
}
