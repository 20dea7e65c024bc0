//! Faults of servers: data loss, failovers, slot migrations and slowness.

use leasehold_testkit::__internal::slot;

use super::{FLUSH_PERCENT, Storm};
use crate::{
    client_log::redis_key,
    setup::Setup,
    workload_config::{FLOOD, FLOOD_ROUND_TRIP},
};

/// The hash tag of each shard's registry in a new Cluster.
const REGISTRY_TAGS: [&str; 3] = ["3", "1", "0"];

impl Storm<'_> {
    /// The replicas of the server.
    pub(super) fn replicas(&self) -> Vec<String> {
        let first = (self.shard - 1) * self.deployment.replicas + 1;
        (first..first + self.deployment.replicas)
            .map(|number| format!("replica {number}"))
            .collect()
    }

    /// Picks a restart or flush. Returns the fault's text and the server's downtime.
    pub(super) fn pick_data_loss(&mut self, server: &str, flush_percent: u32) -> (String, u32) {
        if self.rng.percent(flush_percent) {
            return (format!("flush {server}"), 0);
        }

        let downtime = self.rng.below(&[50, 700, 3_000]);
        let silently = if self.rng.percent(12) { " silently" } else { "" };
        let keeps = match self.rng.in_range(0..10) {
            0 => String::new(),
            1..5 => format!(
                " keeping all but {}ms",
                self.rng.below(&[500, 2_000, 2_000, 12_000, 12_000])
            ),
            _ => " keeping nothing".to_owned(),
        };
        (format!("stop {server}{silently} for {downtime}ms{keeps}"), downtime)
    }

    /// Adds a restart or flush. Returns when the server is back.
    pub(super) fn lose_data(&mut self, at: u32) -> u32 {
        let mut back = at;
        for shard in 1..=3 {
            // A quorum loses a lease only if several servers do.
            if shard == self.shard
                || (self.deployment.setup == Setup::Quorum && self.rng.percent(65))
            {
                let (loss, downtime) =
                    self.pick_data_loss(&format!("server {shard}"), FLUSH_PERCENT);
                self.add(&loss, at, downtime);
                back = back.max(at + downtime);
                // A flush closes no connection, so a new process can be the first to discover it.
                if downtime == 0 && self.rng.percent(50) {
                    self.add_for(&format!("crash client {}", self.deployment.clients), at, 1);
                }
            }
        }
        back
    }

    /// Adds a failover. Returns the approximate time of the promotion.
    pub(super) fn fail_over(&mut self, at: u32) -> u32 {
        let server = self.server();
        let replicas = self.replicas();
        let is_address = self.deployment.setup == Setup::Address;
        let mut back =
            at + if is_address { self.rng.below(&[50, 2_000]) } else { self.failover_time() };
        let mut old_primary_time =
            self.rng.below(&[2_000, 7_000, if is_address { 30_000 } else { 16_000 }]);

        // Replication often lags beforehand.
        if self.rng.percent(60) {
            let begins = self.rng.pick(&[0, 0, at / 2]);
            let lagging =
                if self.rng.percent(80) { replicas.join(" + ") } else { replicas[0].clone() };
            self.add_for(&format!("cut from {server} to {lagging}"), begins, back - begins + 500);
        }

        // The old primary crashes, is replaced deliberately, or is partitioned.
        match self.rng.in_range(0..10) {
            0 | 1 => {
                let silently = if self.rng.percent(50) { " silently" } else { "" };
                self.add_for(&format!("stop {server}{silently}"), at, back - at + old_primary_time);
            }
            2 | 3 => {
                back = at;
                if !is_address {
                    self.add(&format!("promote replica of {server}"), at, 3_000);
                }
            }
            _ => {
                old_primary_time += 3_000;
                self.isolate_primary(at, back, back - at + old_primary_time);
            }
        }

        if is_address {
            self.add_for(&format!("promote replica of {server}"), back, old_primary_time);
            // A new connection may lead to either server.
            for _ in 0..self.rng.pick(&[0, 1, 3]) {
                let after = back + self.rng.in_range(0..old_primary_time + 1);
                self.add("disconnect all clients", after, 0);
            }
        }
        back
    }

    /// Partitions the primary, along with some other hosts, for long enough to be replaced.
    fn isolate_primary(&mut self, at: u32, back: u32, duration: u32) {
        let mut side = vec![self.server()];
        side.extend(self.rng.percent(50).then(|| "holder".to_owned()));
        side.extend(
            (1..=self.deployment.clients)
                .filter(|_| self.rng.percent(35))
                .map(|client| format!("client {client}")),
        );
        side.extend(self.replicas().into_iter().skip(1).filter(|_| self.rng.percent(60)));
        let has_sentinel = self.deployment.setup == Setup::Sentinels && self.rng.percent(75);
        side.extend(has_sentinel.then(|| "sentinel 1".to_owned()));

        // A frozen host takes old messages for new ones when it resumes.
        let mut frozen = vec![self.server()];
        frozen.extend(has_sentinel.then(|| "sentinel 1".to_owned()));
        let freezes = self.rng.percent(35);
        let begins = if freezes { at + self.rng.in_range(500..2_000) } else { at };
        let thaws_at = match self.rng.percent(30) {
            true => begins + duration - 1_000,
            false => back + self.rng.in_range(1_000..6_000),
        };
        for host in frozen.iter().filter(|_| freezes) {
            self.add_for(&format!("freeze {host}"), at, thaws_at - at);
        }
        self.add_for(&format!("isolate {}", side.join(" + ")), begins, duration);

        let restarted =
            if has_sentinel && self.rng.percent(40) { "sentinel 1" } else { "old server" };
        if self.rng.percent(55) {
            let after = back + self.rng.below(&[1_000, 5_000]);
            self.add_for(&format!("stop {restarted}"), after, 50);
        }

        let first_client = side.iter().find(|host| host.starts_with("client"));
        if let Some(client) = first_client
            && self.rng.percent(50)
        {
            let after = back + self.rng.in_range(3_000..6_000);
            self.block_a_caller(client, after, duration);
        }

        // Start a new process on the old primary's side.
        let last_client = side.iter().rfind(|host| host.starts_with("client"));
        if let Some(client) = last_client
            && self.rng.percent(50)
        {
            let any_time = self.rng.in_range(begins..begins + duration);
            self.add_for(&format!("crash {client}"), if freezes { thaws_at } else { any_time }, 10);
        }
    }

    /// Migrates the slots of random keys, or that of the server's registry.
    pub(super) fn move_slots(&mut self, at: u32, back: u32) {
        for _ in 0..self.rng.pick(&[1, 2, 3]) {
            let key = self.workload.pick_key(self.rng);
            let name = match self.rng.percent(55) {
                true => redis_key(&self.workload.keys[key], self.deployment),
                false => REGISTRY_TAGS[self.shard as usize - 1].to_owned(),
            };
            let after = self.rng.pick(&[0, at.saturating_sub(20), back])
                + self.rng.below(&[10, 10, 1_000, 6_000]);
            self.move_slot(&name, after);
        }
    }

    /// Migrates the slot of the server's initial registry to the next shard, and returns that
    /// shard.
    pub(super) fn move_registry(&mut self, after: u32, duration: u32) -> u32 {
        let slot = slot(REGISTRY_TAGS[self.shard as usize - 1].as_bytes());
        let target = self.shard % 3 + 1;
        self.add_for(&format!("move slot {slot} to server {target}"), after, duration);
        target
    }

    /// Migrates the slot of a Redis key to a random server.
    pub(super) fn move_slot(&mut self, name: &str, after: u32) {
        let slot = slot(name.as_bytes());
        let target = self.rng.in_range(1..4);
        let duration = self.rng.below(&[20, 1_000, 4_000]);
        self.add_for(&format!("move slot {slot} to server {target}"), after, duration);
    }

    /// Delays responses up to the documented limit of this setup, or briefly rejects everything.
    pub(super) fn slow_down(&mut self) {
        let max_round_trip = match self.deployment.setup {
            _ if self.workload.has_steady_load() => {
                return self.add_for("slow all clients by 480ms", 0, 25_000);
            }
            Setup::One => 3_000,
            Setup::Address | Setup::Sentinels | Setup::Cluster => 1_000,
            Setup::Quorum => 100,
        };

        if self.rng.percent(70) {
            // The delay applies in each direction, in addition to the network's latency.
            let amount = max_round_trip / self.rng.pick(&[2, 2, 4]) - 20;
            let duration = self.rng.pick(&[8_000, 35_000]);
            self.add_for(&format!("slow all clients by {amount}ms"), 0, duration);
        } else {
            let duration = self.rng.below(&[1_000, 8_000]);
            self.add_for(&format!("throttle {}", self.server()), 0, duration);
        }
    }

    pub(super) fn stall(&mut self) {
        let duration = self.rng.below(&[3_000, 8_000, 20_000]);
        self.add_for(&format!("freeze {}", self.server()), 0, duration);
    }

    /// The server is slow from before the flood until its end.
    pub(super) fn overload(&mut self) {
        self.from = FLOOD.start - 5_000;
        // The delay applies in each direction, in addition to the network's latency.
        let amount = FLOOD_ROUND_TRIP / 2 - 20;
        self.add_for(&format!("slow all clients by {amount}ms"), 0, FLOOD.end - self.from);
        self.end += 5_000;
    }

    /// Adds a fault that loses no data. Returns when it ends.
    pub(super) fn disrupt_without_loss(&mut self, at: u32) -> u32 {
        let server = self.server();
        let duration = self.rng.below(&[1_000, 6_000]);
        let client = self.pick_client();

        match self.rng.in_range(0..9) {
            0 => self.add_for(&format!("freeze {server}"), at, duration),
            1 => {
                let amount = self.rng.pick(&[2, 20, 100]);
                self.add_for(&format!("starve {server} by {amount}ms"), at, duration);
            }
            2 => self.add_for("slow all clients by 400ms", at, duration),
            3 => self.add(&format!("flush scripts of {server}"), at, 0),
            4 => self.add(&format!("unsubscribe {client}"), at, 0),
            5 => self.add(&format!("step clock of server by +{duration}ms"), at, 0),
            6 => self.add(&format!("step clock of server by -{duration}ms"), at, 0),
            7 => self.add_for("stop replica 1", at, duration * 3),
            _ => {
                let sentinel = self.rng.in_range(1..4);
                self.add_for(&format!("isolate sentinel {sentinel}"), at, duration * 2);
            }
        }
        at + duration
    }
}
