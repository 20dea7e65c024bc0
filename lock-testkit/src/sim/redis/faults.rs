//! Carries out the faults of a plan, and ends them.

use std::time::Duration;

use leasehold::Timestamp;

use super::{Event, network::Host, process::Data, setup::Topology, site::Site, tcp::Direction};
use crate::sim::{
    deployment::Strike,
    plan::{Change, Keeps, Leg, Place, RedisFault, Who},
};

/// What the end of a fault does, besides the end of its cuts and delays.
#[derive(Debug)]
pub(super) enum Undo {
    Start(Host),
    Thaw(Host),
    Feed(Host, Duration),
    Unthrottle(Host),
    ResumeWrites(Host),
    AcceptLogins(Host),
    /// An old primary behind one address stops serving.
    Demote(usize),
    /// A replica takes over from this server, which then starts again.
    Replace(usize),
}

/// What the words of a fault refer to.
#[derive(Clone, Copy)]
pub(super) struct Scope {
    pub(super) ttl: Duration,
    pub(super) clients: u32,
}

impl Site {
    pub(super) fn strike(&mut self, strike: &Strike, Scope { ttl, clients }: Scope) {
        let Strike { number, lasts, holder, .. } = *strike;
        let who = |who| match who {
            Who::Holder => holder.into_iter().collect(),
            Who::Client(client) => vec![client],
            Who::Clients | Who::Server => (1..=clients).collect::<Vec<_>>(),
        };
        let all = |site: &Self, places: &[Place]| -> Vec<Host> {
            let each = places.iter().flat_map(|place| match place {
                Place::Clients(clients) => who(*clients).into_iter().map(Host::Client).collect(),
                Place::Servers => site.hosts().collect(),
                place => Vec::from_iter(site.host_at(*place)),
            });
            each.collect()
        };
        match &strike.fault {
            RedisFault::Isolate(places) => {
                let inside = all(self, places);
                let mut outside = all(self, &[Place::Clients(Who::Clients), Place::Servers]);
                outside.retain(|host| !inside.contains(host));
                self.cut(number, inside, outside, true);
            }
            RedisFault::Cut { from, to, both_ways } => {
                self.cut(number, all(self, from), all(self, to), *both_ways);
            }
            RedisFault::Slow(clients, by) => {
                self.network
                    .delays
                    .extend(who(*clients).into_iter().map(|it| (number, it, by.of(ttl))));
            }
            RedisFault::Reset { who: clients, subscriptions } => {
                who(*clients).into_iter().for_each(|it| self.reset_client(it, *subscriptions));
            }
            RedisFault::Mute(clients) => who(*clients).into_iter().for_each(|it| self.mute(it)),
            RedisFault::RefuseScript(number, clients) => {
                self.refused_scripts
                    .extend(who(*clients).into_iter().map(|client| (client, *number)));
            }
            RedisFault::Message(leg, change) => {
                holder.into_iter().for_each(|client| self.disturb(client, *leg, *change, ttl));
            }
            fault => {
                let undo = self.strike_server(fault, lasts, ttl);
                self.undo.extend(undo.map(|undo| (number, undo)));
            }
        }
        self.report(&Event::Tick);
    }

    fn strike_server(
        &mut self,
        fault: &RedisFault,
        lasts: Duration,
        ttl: Duration,
    ) -> Option<Undo> {
        let up = |place| self.host_at(place).filter(|host| self.unit(*host).is_up);
        let server = |place| if let Host::Server(index) = up(place)? { Some(index) } else { None };
        match *fault {
            RedisFault::Stop { place, keeps, silently } => {
                let host = up(place)?;
                let kept_until = match keeps {
                    Keeps::Everything => Timestamp::MAX,
                    Keeps::Nothing => Timestamp::ORIGIN,
                    Keeps::AllBut(span) => self.now().before(span.of(ttl)),
                };
                self.stop(host, kept_until, silently);
                return Some(Undo::Start(host));
            }
            RedisFault::Freeze(place) => {
                let host = up(place)?;
                self.unit_mut(host).freezes += 1;
                return Some(Undo::Thaw(host));
            }
            RedisFault::Starve(place, by) => {
                let host = up(place)?;
                self.unit_mut(host).cost += by.of(ttl);
                return Some(Undo::Feed(host, by.of(ttl)));
            }
            RedisFault::Throttle(place) => {
                let host = up(place)?;
                self.unit_mut(host).throttles += 1;
                return Some(Undo::Unthrottle(host));
            }
            RedisFault::HoldWrites(place) => {
                let host = up(place)?;
                self.unit_mut(host).write_pauses += 1;
                return Some(Undo::ResumeWrites(host));
            }
            RedisFault::RefuseLogins(place) => {
                let host = up(place)?;
                self.unit_mut(host).login_refusals += 1;
                return Some(Undo::AcceptLogins(host));
            }
            RedisFault::Flush(place) => {
                let index = server(place).filter(|it| self.servers[*it].follows.is_none())?;
                let server = &mut self.servers[index];
                (server.process.data, server.is_open) = (Data::default(), false);
                server.process.flushes += 1;
                self.last_loss = Some(self.now());
                self.commit(index, 0);
                self.report(&Event::Flushed { server: index });
            }
            RedisFault::FlushScripts(place) => {
                let server = server(place)?;
                self.servers[server].process.scripts.clear();
                self.report(&Event::ScriptsFlushed { server });
            }
            RedisFault::Promote(place) => {
                let shard = self.servers.get(self.host_at(place).and_then(index_of)?)?.shard;
                return self.plan_failover(shard);
            }
            RedisFault::FailOver { lost } => {
                return Some(self.crash_primary(server(Place::Server(None))?, lost));
            }
            RedisFault::Move { slot, to } if self.setup.topology == Topology::Cluster => {
                let shard = self.servers[server(to)?].shard;
                self.begin_migration(slot, shard, lasts);
            }
            _ => {}
        }
        None
    }

    pub(super) fn heal(&mut self, number: usize) {
        self.network.cuts.retain(|(fault, ..)| *fault != number);
        let delays: Vec<_> = self.network.delays.extract_if(.., |it| it.0 == number).collect();
        if self.setup.tuning.catches_up {
            for (_, client, _) in delays {
                self.catch_up(client);
            }
        }
        match self.undo.remove(&number) {
            Some(Undo::Start(host)) => self.restart(host),
            Some(Undo::Thaw(host)) => self.thaw(host),
            Some(Undo::Feed(host, cost)) => self.unit_mut(host).cost -= cost,
            Some(Undo::Unthrottle(host)) => self.unit_mut(host).throttles -= 1,
            Some(Undo::ResumeWrites(host)) => self.resume_writes(host),
            Some(Undo::AcceptLogins(host)) => self.unit_mut(host).login_refusals -= 1,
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

    /// The server or Sentinel that these words mean now.
    fn host_at(&self, place: Place) -> Option<Host> {
        let index = |number: u32| usize::try_from(number - 1).ok();
        let primaries = || self.layout.shards.iter().map(|members| members[0]);
        match place {
            Place::Server(None) => Some(Host::Server(self.primary(self.last_used))),
            Place::Server(Some(number)) => primaries().nth(index(number)?).map(Host::Server),
            Place::OldServer => self.old_primary.map(Host::Server),
            Place::Replica(number) => {
                let mut others =
                    (0..self.servers.len()).filter(|it| primaries().all(|other| other != *it));
                others.nth(index(number)?).map(Host::Server)
            }
            Place::Sentinel(number) => {
                index(number).filter(|it| *it < self.sentinels.len()).map(Host::Sentinel)
            }
            Place::Clients(_) | Place::Servers => None,
        }
    }

    /// The replicas that could take over in a shard.
    pub(super) fn replicas_of(&self, shard: usize) -> impl Iterator<Item = usize> {
        let is_fit =
            |it: &usize| self.servers[*it].follows.is_some() && self.servers[*it].unit.runs();
        self.layout.shards[shard].iter().copied().filter(is_fit)
    }

    fn cut(&mut self, number: usize, from: Vec<Host>, to: Vec<Host>, both_ways: bool) {
        if both_ways {
            self.network.cuts.push((number, to.clone(), from.clone()));
        }
        self.network.cuts.push((number, from, to));
    }

    fn reset_client(&mut self, client: u32, subscriptions: bool) {
        let subscribes = |id| {
            self.servers.iter().any(|it| it.process.subscriptions.iter().any(|(_, it)| *it == id))
        };
        for id in
            self.connections_where(|id, it| it.client == client && subscribes(id) == subscriptions)
        {
            self.reset(id);
        }
    }

    /// TCP loses a message only with its connection, and then the backend sends it again. No
    /// message overtakes another.
    fn disturb(&mut self, client: u32, leg: Leg, change: Change, ttl: Duration) {
        match (leg, change) {
            (Leg::Request, Change::Lose) => self.reset_client(client, false),
            (_, Change::Lose | Change::Duplicate(_)) => _ = self.lose_reply.insert(client),
            (_, Change::Delay(span) | Change::Reorder(span)) => {
                let direction =
                    if leg == Leg::Request { Direction::ToServer } else { Direction::ToClient };
                let until = self.now() + span.of(ttl);
                let held = self.held.entry((client, direction as usize)).or_default();
                *held = until.max(*held);
            }
        }
    }

    /// Ends a process. A server keeps the data that it had at `kept_until`.
    fn stop(&mut self, host: Host, kept_until: Timestamp, silently: bool) {
        self.close_all(host, silently);
        self.network.dark.extend(silently.then_some(host));
        let (now, unit) = (self.now(), self.unit_mut(host));
        unit.is_up = false;
        unit.readable.clear();
        let Host::Server(index) = host else { return };
        self.leave_primary(index);
        let server = &mut self.servers[index];
        server.rewind(kept_until);
        server.synced = server.synced.min(kept_until);
        if kept_until == Timestamp::ORIGIN {
            server.process.data = Data::default();
        }
        self.last_loss = (kept_until < now).then_some(now).or(self.last_loss);
        self.report(&Event::Stopped { server: index, kept_until, silently });
    }

    fn restart(&mut self, host: Host) {
        let now = self.now();
        self.network.dark.remove(&host);
        match host {
            Host::Server(index) => self.start(index),
            Host::Sentinel(index) => self.sentinels[index].restart(now),
            Host::Client(_) => {}
        }
    }

    fn thaw(&mut self, host: Host) {
        let now = self.now();
        self.unit_mut(host).freezes -= 1;
        match host {
            Host::Server(index) => self.read_reports(index),
            Host::Sentinel(index) => self.sentinels[index].read_hellos(now),
            Host::Client(_) => {}
        }
        self.serve(host);
    }

    fn resume_writes(&mut self, host: Host) {
        self.unit_mut(host).write_pauses -= 1;
        for id in self.connections_where(|_, open| open.host == host && open.is_open_at_server) {
            self.wake(host, id);
        }
    }

    /// Stops a primary, and takes its last writes from all of its shard.
    fn crash_primary(&mut self, primary: usize, lost: u32) -> Undo {
        let before = self.servers[primary].before_writes(lost.try_into().unwrap_or(usize::MAX));
        let kept_until = before.unwrap_or(Timestamp::MAX);
        self.stop(Host::Server(primary), kept_until, false);
        for replica in self.replicas_of(self.servers[primary].shard).collect::<Vec<_>>() {
            let replica = &mut self.servers[replica];
            replica.rewind(kept_until);
            replica.synced = replica.synced.min(kept_until);
        }
        Undo::Replace(primary)
    }

    /// A failover that an operator asks for, in the way of this setup.
    fn plan_failover(&mut self, shard: usize) -> Option<Undo> {
        let old = self.primary(shard);
        match self.setup.topology {
            Topology::Sentinels => self.plan_sentinel_failover(),
            // The primary holds its clients back until its replica has all its writes.
            Topology::Cluster => {
                self.replicate(old);
                let is_ready = |it| {
                    self.talk(Host::Server(old), Host::Server(it))
                        && self.servers[it].synced == self.now()
                };
                if self.setup.tuning.has_real_elections || self.replicas_of(shard).all(is_ready) {
                    self.elect(shard);
                }
            }
            Topology::OneAddress => self.force_failover(shard),
            Topology::OneServer | Topology::Quorum => {}
        }
        (self.setup.topology == Topology::OneAddress && self.primary(shard) != old)
            .then_some(Undo::Demote(old))
    }

    /// Promotes the best replica without asking anybody, and tells all but the old primary.
    fn force_failover(&mut self, shard: usize) {
        let Some(new) = self.replicas_of(shard).max_by_key(|it| self.servers[*it].synced) else {
            return;
        };
        self.failover = None;
        self.promote(new);
        for index in 0..self.servers.len() {
            if self.servers[index].shard == shard && self.servers[index].follows.is_some() {
                self.follow(index, new);
            }
        }
        self.tell_sentinels();
        self.broadcast(new);
    }

    fn demote(&mut self, old: usize) {
        let primary = self.primary(self.servers[old].shard);
        if primary != old {
            self.follow(old, primary);
        }
    }
}

const fn index_of(host: Host) -> Option<usize> {
    if let Host::Server(index) = host { Some(index) } else { None }
}
