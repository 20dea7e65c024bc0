//! Storms in which a replica is promoted.

use super::Storm;
use crate::{client_log::redis_key, setup::Setup};

/// Longer than the quarantine margin plus a heartbeat interval.
const BEYOND_MARGIN: u32 = 17_000;

impl Storm<'_> {
    /// The old primary's side of a partition. It has the first client but never the second, so each
    /// side has a busy one.
    fn pick_old_side(&mut self) -> Vec<String> {
        let others = (3..=self.deployment.clients).filter(|_| self.rng.percent(60));
        let clients: Vec<_> = [1].into_iter().chain(others).collect();
        clients.iter().map(|client| format!("client {client}")).chain([self.server()]).collect()
    }

    /// Two primaries serve different clients behind one address. The new one may also lose its
    /// data.
    pub(super) fn split_brain(&mut self) {
        let side = self.pick_old_side();
        let duration = BEYOND_MARGIN + self.rng.below(&[12_000]);
        self.add_for(&format!("isolate {}", side.join(" + ")), 0, duration);

        let promoted = self.rng.below(&[10, 2_000]);
        self.add_for("promote replica of server 1", promoted, duration - promoted);

        if self.rng.percent(40) {
            let (loss, downtime) = self.pick_data_loss(&self.server(), 20);
            let at = promoted + self.rng.in_range(500..5_000);
            self.add(&loss, at, downtime);
        }
    }

    /// All clients reach both primaries, and each new connection may lead to either.
    pub(super) fn flapping(&mut self) {
        self.add_for("promote replica of server 1", 0, 10_000);
        for after in (500..10_000).step_by(1_500) {
            self.add("disconnect all clients", after, 0);
        }
    }

    /// Isolates a primary, which stalls or restarts around the time that its confirmation expires.
    pub(super) fn old_primary(&mut self) {
        let split_at = 2_000;
        let duration = (self.deployment.failover_timeout * 2).max(9_000) + self.rng.below(&[4_000]);
        let server = self.server();

        let mut side = self.pick_old_side();
        let has_sentinel = self.deployment.setup == Setup::Sentinels && self.rng.percent(85);
        side.extend(has_sentinel.then(|| "sentinel 1".to_owned()));
        side.extend(self.replicas().into_iter().skip(1).filter(|_| self.rng.percent(30)));

        let stall_at = self.rng.below(&[split_at, split_at + 3_000]);
        let stall_duration = self.rng.in_range(1_500..4_500);
        let is_planned = self.deployment.setup == Setup::Sentinels && self.rng.percent(50);
        if self.rng.percent(75) {
            let frozen = if is_planned && stall_at > split_at { "old server" } else { &server };
            let freeze = format!("freeze {frozen} for {stall_duration}ms at acquire of client 1");
            self.add_triggered(&freeze, stall_at, stall_duration);
        }

        self.add_for(&format!("isolate {}", side.join(" + ")), split_at, duration);
        if is_planned {
            self.add(&format!("promote replica of {server}"), split_at + 1, 0);
        }
        if self.rng.percent(40) {
            let at = split_at + self.rng.below(&[3_000]);
            self.add_for("crash client 1", at, 10);
        }

        // The remaining faults follow the promotion.
        let replaced_at = split_at + self.failover_time();
        if self.deployment.setup == Setup::Cluster || self.rng.percent(40) {
            let at = replaced_at + self.rng.below(&[1_000, 3_000]);
            self.add_for("stop old server", at, 50);
        }
        if self.rng.percent(40) {
            let at = replaced_at + self.rng.in_range(2_000..8_000);
            self.block_a_caller("client 1", at, duration);
        }
        if self.deployment.setup == Setup::Cluster {
            for key in 0..self.workload.keys.len().min(6) {
                let after = replaced_at + self.rng.below(&[4_000]);
                self.move_slot(&redis_key(&self.workload.keys[key], self.deployment), after);
            }
        }
    }

    /// Partitions the leader of a failover, with its replica and a client, just after its election.
    pub(super) fn minority(&mut self) {
        let duration = self.rng.in_range(5_000..14_000);
        self.add("promote replica of server 1", 0, 0);
        self.add_for("isolate sentinel 1 + replica 1 + client 2", 0, duration);
        self.end += 6_000;
    }

    /// Promotes a lagging replica. The only replica, or one of two, may have been down for a long
    /// time.
    pub(super) fn lag(&mut self) {
        let replicas = self.replicas();
        let server = self.server();

        // A client without a `Locker` locks rarely. The replica knows least about it just before
        // that.
        if !self.workload.role(1).has_locker() {
            self.trigger = Some("at acquire of client 1");
            self.end = BEYOND_MARGIN + 12_000;
        }

        let has_long_outage = self.workload.role(1).has_locker() && self.rng.percent(75);
        let lag = match has_long_outage && replicas.len() > 1 {
            true => self.rng.in_range(4_000..7_500),
            false => self.rng.below(&[1, 3_000, 7_000, 7_000]),
        };
        if has_long_outage {
            self.from = BEYOND_MARGIN + 1_000;
        }

        match &replicas[..] {
            [first, second] if has_long_outage => {
                self.trigger = None;
                self.lines.push(format!("stop {second} for {BEYOND_MARGIN}ms at 1s"));
                self.add_for(&format!("stop {first}"), 0, lag);
                self.add_for(&format!("stop {second}"), lag, BEYOND_MARGIN);
            }
            [only] if has_long_outage => {
                self.lines.push(format!("stop {only} for {}ms at 1s", BEYOND_MARGIN + 10_000));
            }
            _ => {}
        }

        let lagging = if has_long_outage { replicas[0].clone() } else { replicas.join(" + ") };
        self.add_for(&format!("cut from {server} to {lagging}"), 0, lag + 1_000);

        let absence = if self.deployment.setup == Setup::Address {
            BEYOND_MARGIN + 2_000
        } else {
            BEYOND_MARGIN - 3_000
        };
        // Any process that stays in contact brings the manifests along, unless it is new.
        let has_witness = self.rng.percent(50);
        for client in 1..=self.deployment.clients {
            if !has_witness && client == self.deployment.clients {
                self.add_for(&format!("crash client {client}"), lag, 10);
            } else if !has_witness || self.rng.percent(if client == 1 { 80 } else { 25 }) {
                self.add_for(&format!("isolate client {client}"), lag, absence);
            }
        }

        self.add_for(&format!("stop {server}"), lag + 1, absence);
        if self.deployment.setup == Setup::Address {
            self.add(&format!("promote replica of {server}"), lag + 100, 0);
        }
    }
}
