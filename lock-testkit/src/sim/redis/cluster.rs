//! A Cluster: its nodes learn of changes from each other, replace silent primaries, and move slots.

use std::time::Duration;

use super::{
    Event,
    network::Host,
    process::{Bytes, Layout, slot},
    site::{Due, Site, TICK},
};

/// How often a node asks the others what they know.
const GOSSIP: Duration = Duration::from_secs(1);
/// How long a primary refuses keys after its start.
const AFTER_START: Duration = Duration::from_secs(2);
/// How long a replica waits after the failure of its primary is agreed.
const ELECTION: Duration = Duration::from_millis(500);

impl Site {
    pub(super) fn keep_cluster(&mut self) {
        let (now, count) = (self.now(), self.servers.len());
        for (one, other) in (0..count).flat_map(|one| (0..one).map(move |other| (one, other))) {
            if self.talk(Host::Server(one), Host::Server(other)) {
                self.network.note_ping(Host::Server(one), Host::Server(other), now);
            }
        }
        let timeout = self.setup.tuning.failover_timeout;
        let failed = (0..count).filter(|node| self.is_missed_by_most(*node, timeout)).collect();
        if failed != self.layout.failed {
            (self.layout.failed, self.layout.version) = (failed, self.layout.version + 1);
            let witness =
                |node: &usize| !self.layout.failed.contains(node) && self.reaches_most(*node);
            if let Some(witness) = (0..count).find(witness) {
                self.learn(witness, self.layout.clone());
            }
        }
        for shard in 0..self.layout.shards.len() {
            if self.is_missed_by_most(self.primary(shard), timeout + ELECTION) {
                self.elect(shard);
            }
        }
        for node in 0..count {
            if self.is_due(node, GOSSIP) {
                self.gossip(node);
            }
            self.judge_state(node);
        }
    }

    fn most_primaries(&self, are_so: impl Fn(usize) -> bool) -> bool {
        let shards = &self.layout.shards;
        shards.iter().filter(|members| are_so(members[0])).count() * 2 > shards.len()
    }

    fn reaches_most(&self, node: usize) -> bool {
        self.most_primaries(|primary| self.talk(Host::Server(node), Host::Server(primary)))
    }

    /// For how long one running node has not heard from another.
    fn silence(&self, listener: usize, node: usize) -> Duration {
        let heard = self.network.last_ping(Host::Server(listener), Host::Server(node));
        let silence = self.now().since(heard.max(self.servers[listener].unit.started));
        if listener == node { Duration::ZERO } else { silence }
    }

    fn is_missed_by_most(&self, node: usize, for_longer_than: Duration) -> bool {
        self.most_primaries(|primary| {
            self.servers[primary].unit.runs() && self.silence(primary, node) > for_longer_than
        })
    }

    /// Replaces the primary of a shard, if one of its replicas reaches most primaries.
    pub(super) fn elect(&mut self, shard: usize) {
        let has_copy = |it: usize| {
            self.servers[it].synced.as_nanos() > 0 || !self.setup.tuning.has_real_elections
        };
        let replicas = self.replicas_of(shard).filter(|it| self.reaches_most(*it) && has_copy(*it));
        if let Some(new) = replicas.max_by_key(|it| self.servers[*it].offset) {
            self.promote(new);
            self.broadcast(new);
        }
    }

    /// Gives the latest configuration to this node, and to those that it reaches.
    pub(super) fn broadcast(&mut self, from: usize) {
        for node in 0..self.servers.len() {
            if self.talk(Host::Server(from), Host::Server(node)) {
                self.learn(node, self.layout.clone());
            }
        }
    }

    fn layout_of(&self, node: usize) -> &Layout {
        self.servers[node].process.cluster.as_ref().map_or(&self.layout, |view| &view.layout)
    }

    fn gossip(&mut self, node: usize) {
        let peers =
            (0..self.servers.len()).filter(|it| self.talk(Host::Server(node), Host::Server(*it)));
        let latest = peers.map(|peer| self.layout_of(peer)).max_by_key(|layout| layout.version);
        if let Some(latest) = latest.filter(|it| it.version > self.layout_of(node).version) {
            self.learn(node, latest.clone());
        }
    }

    fn learn(&mut self, node: usize, layout: Layout) {
        let server = &mut self.servers[node];
        let primary = layout.shards[server.shard][0];
        let Some(view) = &mut server.process.cluster else { return };
        view.layout = layout;
        if primary != node && server.follows != Some(primary) {
            self.follow(node, primary);
        }
    }

    /// Decides whether a node serves keys.
    pub(super) fn judge_state(&mut self, node: usize) {
        let (timeout, shards) = (self.setup.tuning.failover_timeout, &self.layout_of(node).shards);
        let heard = shards.iter().filter(|members| self.silence(node, members[0]) <= timeout);
        let started = self.servers[node].unit.started;
        let is_starting = started.as_nanos() > 0 && self.now().since(started) < AFTER_START;
        let is_ok = heard.count() * 2 > shards.len() && !is_starting;
        let server = &mut self.servers[node];
        if let Some(view) = server.process.cluster.as_mut().filter(|_| server.unit.runs()) {
            view.is_ok = is_ok;
        }
    }

    /// The primaries between which a slot can migrate now, if they can work together.
    fn ends_of_migration(&self, slot: u16, to: usize) -> Option<[usize; 2]> {
        let ends = [self.layout.shard_of(slot), to].map(|shard| self.primary(shard));
        let are_current = ends.iter().all(|it| self.layout_of(*it).epoch == self.layout.epoch);
        let talk = self.talk(Host::Server(ends[0]), Host::Server(ends[1]));
        (ends[0] != ends[1] && are_current && talk).then_some(ends)
    }

    pub(super) fn begin_migration(&mut self, slot: u16, to: usize, lasts: Duration) {
        let is_free = !self.layout.migrating.contains_key(&slot);
        let Some([source, _]) = self.ends_of_migration(slot, to).filter(|_| is_free) else {
            return;
        };
        self.layout.migrating.insert(slot, to);
        self.layout.version += 1;
        self.broadcast(source);
        self.schedule(self.now() + lasts / 2, Due::Migration { slot, to, is_last: false });
        self.schedule(self.now() + lasts, Due::Migration { slot, to, is_last: true });
        self.report(&Event::Migrates);
    }

    pub(super) fn migrate(&mut self, at: u16, to: usize, is_last: bool) {
        let Some([source, target]) = self.ends_of_migration(at, to) else {
            if is_last {
                self.schedule(self.now() + TICK, Due::Migration { slot: at, to, is_last });
            }
            return;
        };
        self.set_context(source);
        let now = self.servers[source].process.millis();
        let names = self.servers[source].process.data.iter(now).map(|(name, _)| name);
        let names: Vec<Bytes> = names.filter(|name| slot(name) == at).cloned().collect();
        for name in names.iter().step_by(if is_last { 1 } else { 2 }) {
            if let Some(entry) = self.servers[source].process.data.take(name, now) {
                self.servers[target].process.data.put(name, entry);
            }
        }
        self.commit(target, 0);
        self.commit(source, 0);
        if is_last {
            self.layout.migrating.remove(&at);
            self.layout.moved.insert(at, to);
            (self.layout.version, self.layout.epoch) =
                (self.layout.version + 1, self.layout.epoch + 1);
            // The other nodes learn of it by gossip.
            self.learn(target, self.layout.clone());
            self.learn(source, self.layout.clone());
            self.news.push(format!("slot {at} is on {} now", Host::Server(target).name()));
        }
        self.report(&Event::Migrates);
    }
}
