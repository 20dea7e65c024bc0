//! Redis Cluster: gossip, failure detection, elections and slot migration.

use std::time::Duration;

use super::{
    Event,
    datacenter::{Datacenter, TICK, Timer},
    network::Host,
    process::{Bytes, Layout, slot},
};

/// How often a node fetches the layouts of its peers.
const GOSSIP_INTERVAL: Duration = Duration::from_secs(1);
/// How long a primary rejects commands after it starts.
const STARTUP_DELAY: Duration = Duration::from_secs(2);
/// How long a replica waits after the failure of its primary is agreed.
const ELECTION_DELAY: Duration = Duration::from_millis(500);

impl Datacenter {
    /// Does the periodic work of all Cluster nodes.
    pub(super) fn tick_cluster(&mut self) {
        let now = self.now();
        let count = self.servers.len();

        // Every pair of nodes exchanges pings.
        for (one, other) in (0..count).flat_map(|one| (0..one).map(move |other| (one, other))) {
            if self.can_communicate(Host::Server(one), Host::Server(other)) {
                self.network.record_ping(Host::Server(one), Host::Server(other), now);
            }
        }

        // One node on the majority side learns which nodes have failed, and gossip spreads that.
        let timeout = self.setup.tuning.failover_timeout;
        let failed =
            (0..count).filter(|node| self.is_suspected_by_majority(*node, timeout)).collect();
        if failed != self.layout.failed {
            self.layout.failed = failed;
            self.layout.version += 1;

            let witness =
                |node: &usize| !self.layout.failed.contains(node) && self.reaches_majority(*node);
            if let Some(witness) = (0..count).find(witness) {
                self.adopt_layout(witness, self.layout.clone());
            }
        }

        for shard in 0..self.layout.shards.len() {
            if self.is_suspected_by_majority(self.primary(shard), timeout + ELECTION_DELAY) {
                self.elect(shard);
            }
        }

        for node in 0..count {
            if self.is_due(node, GOSSIP_INTERVAL) {
                self.gossip(node);
            }
            self.update_cluster_state(node);
        }
    }

    fn majority_of_primaries(&self, predicate: impl Fn(usize) -> bool) -> bool {
        let shards = &self.layout.shards;
        shards.iter().filter(|members| predicate(members[0])).count() * 2 > shards.len()
    }

    fn reaches_majority(&self, node: usize) -> bool {
        self.majority_of_primaries(|primary| {
            self.can_communicate(Host::Server(node), Host::Server(primary))
        })
    }

    /// How long `listener` has been running without hearing from `node`.
    fn silence(&self, listener: usize, node: usize) -> Duration {
        let heard = self.network.last_ping(Host::Server(listener), Host::Server(node));
        let silence = self.now().since(heard.max(self.servers[listener].state.started));
        if listener == node { Duration::ZERO } else { silence }
    }

    fn is_suspected_by_majority(&self, node: usize, timeout: Duration) -> bool {
        self.majority_of_primaries(|primary| {
            self.servers[primary].state.is_running() && self.silence(primary, node) > timeout
        })
    }

    /// Promotes the most up-to-date replica of a shard that reaches a majority of the primaries.
    pub(super) fn elect(&mut self, shard: usize) {
        let has_synchronized = |replica: usize| self.servers[replica].synced_at.as_nanos() > 0;
        let replicas = self
            .replicas_of(shard)
            .filter(|replica| self.reaches_majority(*replica) && has_synchronized(*replica));

        if let Some(new) = replicas.max_by_key(|replica| self.servers[*replica].offset) {
            self.promote(new);
            self.broadcast(new);
        }
    }

    /// Sends the authoritative layout to `from` and every node that it reaches.
    pub(super) fn broadcast(&mut self, from: usize) {
        for node in 0..self.servers.len() {
            if self.can_communicate(Host::Server(from), Host::Server(node)) {
                self.adopt_layout(node, self.layout.clone());
            }
        }
    }

    fn layout_of(&self, node: usize) -> &Layout {
        self.servers[node].process.cluster.as_ref().map_or(&self.layout, |view| &view.layout)
    }

    /// Makes a node adopt the newest layout among its reachable peers.
    fn gossip(&mut self, node: usize) {
        let peers = (0..self.servers.len())
            .filter(|peer| self.can_communicate(Host::Server(node), Host::Server(*peer)));
        let latest = peers.map(|peer| self.layout_of(peer)).max_by_key(|layout| layout.version);
        if let Some(latest) = latest.filter(|layout| layout.version > self.layout_of(node).version)
        {
            self.adopt_layout(node, latest.clone());
        }
    }

    fn adopt_layout(&mut self, node: usize, layout: Layout) {
        let server = &mut self.servers[node];
        let primary = layout.shards[server.shard][0];
        let Some(view) = &mut server.process.cluster else { return };
        view.layout = layout;

        if primary != node && server.replica_of != Some(primary) {
            self.follow(node, primary);
        }
    }

    /// Updates a node's `cluster_state`, which decides whether it serves keys.
    pub(super) fn update_cluster_state(&mut self, node: usize) {
        let timeout = self.setup.tuning.failover_timeout;
        let shards = &self.layout_of(node).shards;
        let heard = shards.iter().filter(|members| self.silence(node, members[0]) <= timeout);
        let started = self.servers[node].state.started;
        let is_starting = started.as_nanos() > 0 && self.now().since(started) < STARTUP_DELAY;
        let is_ok = heard.count() * 2 > shards.len() && !is_starting;

        let server = &mut self.servers[node];
        if let Some(view) = server.process.cluster.as_mut().filter(|_| server.state.is_running()) {
            view.is_ok = is_ok;
        }
    }

    /// Returns the source and target primaries of a migration, if both are up to date and
    /// connected.
    fn migration_endpoints(&self, slot: u16, to: usize) -> Option<[usize; 2]> {
        let source = self.primary(self.layout.shard_of(slot));
        let target = self.primary(to);

        let is_current = |node| self.layout_of(node).epoch == self.layout.epoch;
        let are_connected = self.can_communicate(Host::Server(source), Host::Server(target));
        (source != target && is_current(source) && is_current(target) && are_connected)
            .then_some([source, target])
    }

    pub(super) fn begin_migration(&mut self, slot: u16, to: usize, duration: Duration) {
        let is_free = !self.layout.migrating.contains_key(&slot);
        let Some([source, _]) = self.migration_endpoints(slot, to).filter(|_| is_free) else {
            return;
        };

        self.layout.migrating.insert(slot, to);
        self.layout.version += 1;
        self.broadcast(source);

        self.schedule(self.now() + duration / 2, Timer::Migration { slot, to, is_last: false });
        self.schedule(self.now() + duration, Timer::Migration { slot, to, is_last: true });
        self.report(&Event::Migrates);
    }

    /// Moves every second key of a slot, or in the last step all remaining keys and the slot
    /// itself. The last step is retried until it succeeds.
    pub(super) fn migrate(&mut self, moving_slot: u16, to: usize, is_last: bool) {
        let Some([source, target]) = self.migration_endpoints(moving_slot, to) else {
            if is_last {
                self.schedule(
                    self.now() + TICK,
                    Timer::Migration { slot: moving_slot, to, is_last },
                );
            }
            return;
        };

        self.set_context(source);
        let now = self.servers[source].process.millis();
        let keys = self.servers[source].process.data.iter(now).map(|(key, _)| key);
        let keys: Vec<Bytes> = keys.filter(|key| slot(key) == moving_slot).cloned().collect();

        for key in keys.iter().step_by(if is_last { 1 } else { 2 }) {
            if let Some(entry) = self.servers[source].process.data.take(key, now) {
                self.servers[target].process.data.put(key, entry);
            }
        }
        self.commit(target, 0);
        self.commit(source, 0);

        if is_last {
            self.layout.migrating.remove(&moving_slot);
            self.layout.moved.insert(moving_slot, to);
            self.layout.version += 1;
            self.layout.epoch += 1;

            // The other nodes learn of it by gossip.
            self.adopt_layout(target, self.layout.clone());
            self.adopt_layout(source, self.layout.clone());
            self.trace_lines
                .push(format!("slot {moving_slot} is on {} now", Host::Server(target).name()));
        }
        self.report(&Event::Migrates);
    }
}
