//! Storms in which a server loses data.

use super::{FLUSH_PERCENT, Storm};
use crate::{
    client_log::redis_key,
    setup::Setup,
    workload_config::{COLLECTION_TIME, FULL_QUARANTINE, Role},
};

impl Storm<'_> {
    /// A server loses data and the last client restarts, while most other clients are absent.
    pub(super) fn absence(&mut self) {
        // Some leases have then been renewed for longer than the margin.
        self.from += self.rng.pick(&[0, 0, 0, 18_000]);
        if self.workload.role(1) == Role::Reader {
            // Wait until its only lease has outlived the expiry that was first written to the
            // manifest.
            self.from = 25_000 + self.workload.ttls.iter().max().unwrap_or(&0);
            self.trigger = None;
        }

        let at = self.rng.pick(&[0, 30, 30, 4_500]);
        let (loss, downtime) = match self.rng.percent(35) {
            true => (format!("stop {} for 700ms keeping nothing", self.server()), 700),
            false => self.pick_data_loss(&self.server(), 75),
        };
        self.add(&loss, at, downtime);

        let newcomer = self.deployment.clients;
        for client in 1..newcomer {
            let stays = self.rng.percent(if client == 1 { 5 } else { 45 });
            if !stays {
                self.make_absent(client, at, downtime);
            }
        }
        let restart_delay = downtime + 1 + self.rng.below(&[10, 1_000, 5_000]);
        self.add_for(&format!("crash client {newcomer}"), at, restart_delay);

        if self.rng.percent(25) {
            // What the others have reclaimed for the first client must survive a second loss too.
            let second_at = at + downtime + self.rng.in_range(9_000..12_000);
            let (loss, downtime) = self.pick_data_loss(&self.server(), 20);
            self.add_for("isolate client 1", at + 5_000, second_at + downtime + 2_000);
            self.add(&loss, second_at, downtime);
        }
    }

    /// Makes a client absent, starting either with the data loss at `at` or with a step of its
    /// recovery.
    fn make_absent(&mut self, client: u32, at: u32, downtime: u32) {
        let verb = self.rng.pick(&["pause", "pause", "isolate"]);
        // The first client is busy. The others often return before it, and reclaim for it.
        let absence = if client == 1 {
            6_000 + self.rng.below(&[3_000, 12_000])
        } else {
            self.rng.in_range(2_000..9_000)
        };
        let fault = format!("{verb} client {client}");
        let duration = downtime + absence;

        if (self.trigger.is_none() || downtime > 500) && self.rng.percent(60) {
            let step =
                self.rng.pick(&["heartbeat", "heartbeat", "heartbeat", "heartbeat 2", "reclaim"]);
            let fault = format!("{fault} for {duration}ms on {step} of client {client}");
            self.add_triggered(&fault, at + downtime, duration);
        } else {
            self.add_for(&fault, at, duration);
        }

        if self.rng.percent(50) {
            self.add_triggered(
                &format!("lose reply of release of client {client}"),
                at + duration,
                0,
            );
        }
    }

    /// The first client stays absent and the last one restarts, so only the others know its leases.
    /// They reconnect either promptly, or after the last client has opened the epoch.
    pub(super) fn witnesses(&mut self) {
        self.trigger = None;
        self.from += 4_000;
        let at = self.rng.pick(&[0, 4_000]);
        self.add_for("isolate client 1", 0, at + 14_000);
        self.add(&format!("stop {} for 10ms keeping nothing", self.server()), at, 0);
        self.add_for(&format!("crash client {}", self.deployment.clients), at, 11);

        if self.rng.percent(50) {
            for client in 2..self.deployment.clients {
                let late = self.rng.in_range(2_500..5_000);
                self.add_for(&format!("pause client {client}"), at, late);
            }
        }
    }

    /// The first client stays absent, and the first witness to return has a stale copy of its
    /// manifest.
    pub(super) fn stale_witness(&mut self) {
        self.trigger = None;
        let at = 14_000;
        self.add_for("pause client 2", 0, at + 301);
        self.add_for("isolate client 1", at - 3_500, 14_000);
        self.add(&format!("stop {} for 300ms keeping nothing", self.server()), at, 0);
    }

    /// The first client stays absent, and the process that reclaims for it fails partway through.
    pub(super) fn failed_reclaim(&mut self) {
        self.trigger = None;
        self.from += 4_000;
        let keeps = self.rng.pick(&["", " keeping nothing"]);
        self.add_for("isolate client 1", 0, 22_000);
        self.add(&format!("stop {} for 10ms{keeps}", self.server()), 0, 0);

        let fault = self.rng.pick(&[
            "refuse script 1 of holder",
            "refuse script 2 of holder",
            "isolate holder for 17s",
            "isolate holder for 17s",
        ]);
        let step = self.rng.pick(&["heartbeat", "reclaim"]);
        self.add_triggered(&format!("{fault} on {step}"), 5_000, 0);
    }

    /// Migrates the slots of a registry and of some keys, and starts a new process. Later, the
    /// source or target loses its data while the first client is absent.
    pub(super) fn resharding(&mut self) {
        self.from = COLLECTION_TIME + 5_000;
        let duration = self.rng.pick(&[10, 500, 7_000, 7_000]);
        let target = self.move_registry(1, duration);
        for key in self.workload.keys.iter().take(2) {
            self.move_slot(&redis_key(key, self.deployment), 1);
        }
        self.add_for("crash client 3", duration + 1_000, 1);

        let at = duration.max(4_000) + 10_000;
        let leaves_at = self.rng.pick(&[0, at - 5_000, at, at]);
        self.add_for("isolate client 1", leaves_at, at - leaves_at + 10_000);
        let victim = self.rng.pick(&[self.shard, target]);
        self.add(&format!("stop server {victim} for 10ms keeping nothing"), at, 0);
    }

    /// A data loss in which usually only the second promise covers the first client's leases.
    pub(super) fn absence_under_a_full_quarantine(&mut self) {
        self.from = FULL_QUARANTINE + COLLECTION_TIME;
        let at = self.rng.pick(&[1, 300, 1_500]);
        let fails_over = self.deployment.replicas > 0 && self.rng.percent(60);
        let back = if fails_over { self.fail_over(at) } else { self.lose_all_copies(at) };

        let absence =
            self.rng.pick(&["pause client 1", "isolate client 1", "cut from client 1 to servers"]);
        let duration = back + 2_000 + self.rng.below(&[4_000, 12_000]);
        match self.rng.in_range(0..10) {
            // The holder stays in contact, and its renewals must wait because of the old primary.
            0..4 if fails_over => self.end += 12_000,
            4 => self.add_for("crash client 1", 0, duration),
            _ => self.add_for(absence, 0, duration),
        }
        self.add_for(&format!("crash client {}", self.deployment.clients), at, back - at + 1);
    }

    /// An operator revokes the locks of an absent holder. Later, the server loses its data.
    pub(super) fn revocations_and_a_loss(&mut self) {
        let at = 4_000 + self.rng.below(&[2_000, 14_000]);
        let absence = self.rng.pick(&["crash client 1", "pause client 1"]);
        self.add_for(absence, 0, at + 8_000);
        self.add(&format!("stop {} for 10ms keeping nothing", self.server()), at, 11_000);
        if self.rng.percent(50) {
            // Only the other processes then remember its revocations.
            self.add_for("crash client 2", at, 11);
        }
    }

    /// Replaces a server or its data while all holders are healthy, so the first promise covers
    /// them.
    pub(super) fn replacement(&mut self) {
        let at = self.rng.pick(&[50, 50, 1_500]);
        let mut back = at + self.rng.below(&[10, 1_000, 6_000]);
        let is_mute = self.rng.percent(60);
        if is_mute {
            self.add("mute all clients", at - 1, 0);
        }

        let silently = self.rng.pick(&["", " silently"]);
        if self.deployment.replicas > 0 && self.rng.percent(60) {
            self.replace_with_stale_replica(at, back, silently);
        } else {
            back = self.replace_with_empty_server(at, back, silently);
        }

        self.add_for(&format!("crash client {}", self.deployment.clients), at, back - at + 1);
        self.end = self.end.max(back + 6_000);
    }

    /// Promotes a replica that stopped replicating before it knew any holder.
    fn replace_with_stale_replica(&mut self, at: u32, back: u32, silently: &str) {
        let server = self.server();
        let replicas = self.replicas().join(" + ");
        let lag = self.from + 20_000;
        self.lines.push(format!("cut from {server} to {replicas} for {lag}ms at 1s"));

        if self.deployment.setup == Setup::Cluster || self.rng.percent(50) {
            self.add_for(&format!("stop {server}{silently}"), at, 15_000);
        }
        if self.deployment.setup != Setup::Cluster {
            self.add(&format!("promote replica of {server}"), back, 0);
        }
    }

    /// Flushes the server, or restarts it without data. Returns when it is back.
    fn replace_with_empty_server(&mut self, at: u32, back: u32, silently: &str) -> u32 {
        if self.deployment.setup == Setup::Sentinels {
            // Stop all Sentinels, two of them, or none.
            for sentinel in self.rng.pick(&[1, 2, 2, 4, 4])..=3 {
                let duration = self.rng.pick(&[back, back + 6_000]);
                self.add_for(&format!("stop sentinel {sentinel} silently"), 0, duration);
            }
        }

        let flushes = self.rng.percent(30);
        let downtime = if flushes { 0 } else { back - at };
        for shard in self.shards_of_a_lease() {
            let loss = match flushes {
                true => format!("flush server {shard}"),
                false => format!("stop server {shard}{silently} for {downtime}ms keeping nothing"),
            };
            self.add(&loss, at, 0);
        }
        at + downtime
    }

    /// Three data losses, with a few seconds of normal operation between them.
    pub(super) fn restarts(&mut self) {
        let mut at = 0;
        for _ in 0..3 {
            let (loss, downtime) = self.pick_data_loss(&self.server(), FLUSH_PERCENT);
            self.add(&loss, at, downtime + 6_000);
            at += downtime + self.rng.in_range(5_000..9_000);
        }
    }

    /// Restarts a server without data and with its clock set back, along with a client, which
    /// forgets its tokens. The clock stays after the server's first start, as G2 assumes.
    pub(super) fn restart_in_the_past(&mut self) {
        let amount = self.rng.in_range(4_000..self.from);
        self.add(&format!("stop {} for 500ms keeping nothing", self.server()), 0, 500);
        self.add(&format!("step clock of server by -{amount}ms"), 250, amount + 4_000);
        self.add_for("crash client 2", 0, 500);
    }

    /// A restart loses the last writes, and the clients that must replay their releases are often
    /// late.
    pub(super) fn rewind(&mut self) {
        let downtime = self.rng.below(&[50, 700]);
        let lost = 300 + self.rng.below(&[2_000, 6_000]);
        let stop = format!("stop {} for {downtime}ms keeping all but {lost}ms", self.server());
        self.add(&stop, 0, downtime);

        for client in 1..=self.deployment.clients {
            if self.rng.percent(if client == 1 { 60 } else { 20 }) {
                let duration = downtime + self.rng.below(&[3_000, 10_000, 10_000]);
                self.disrupt_client(&format!("client {client}"), 0, duration);
            }
        }

        if self.rng.percent(10) {
            let amount = self.rng.below(&[8_000]).min(self.from - 1_000);
            self.add(&format!("step clock of server by -{amount}ms"), downtime / 2, 0);
        }
        if self.rng.percent(25) {
            self.disturb_recovery(0, downtime);
        }
    }

    /// Restarts the server, and leaves only one process connected to it. The others are partitioned
    /// from then or from a few seconds before. If they have long TTLs, they may die instead.
    pub(super) fn fleet(&mut self) {
        let connected = self.rng.in_range(1..self.deployment.clients + 1);
        let absent = (1..=self.deployment.clients).filter(|client| *client != connected);
        let absent: Vec<_> = absent.map(|client| format!("client {client}")).collect();
        let downtime = self.rng.below(&[700]);

        if self.workload.ttls.iter().any(|ttl| *ttl > 60_000) && self.rng.percent(50) {
            self.add(&format!("stop server for {downtime}ms keeping nothing"), 0, downtime);
            // This outlasts the limit of a quarantine.
            for client in absent {
                self.add_for(&format!("crash {client}"), 0, 80_000);
            }
            return;
        }

        let (at, keeps) =
            self.rng.pick(&[(0, ""), (0, " keeping nothing"), (6_000, " keeping nothing")]);
        self.add(&format!("stop server for {downtime}ms{keeps}"), at, downtime);
        let duration = at + downtime + self.rng.pick(&[1_500, 13_000, 13_000, 13_000, 13_000]);
        self.add_for(&format!("cut between {} and servers", absent.join(" + ")), 0, duration);
    }
}
