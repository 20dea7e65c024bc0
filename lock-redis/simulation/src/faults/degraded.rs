//! Degrades a holder's connections, and then silently replaces its server.
//!
//! Late responses and failed connection attempts make the failure detector more tolerant. The first
//! promise must still cover every lease that the process acquires afterwards.

use super::Storm;
use crate::{client_log::redis_key, setup::Setup, workload_config::COLLECTION_TIME};

/// The longest one-way delay that the first promise allows, in µs.
const MAX_ONE_WAY_DELAY: u128 = 25_000;

impl Storm<'_> {
    pub(super) fn degrade_and_replace(&mut self) {
        self.from = 0;
        for _ in 0..self.rng.pick(&[1, 1, 2]) {
            let until = COLLECTION_TIME - 100 - self.rng.below(&[1_000, 5_000]);
            self.degrade(until);
        }

        let at = match self.rng.percent(30) {
            true => self.delay_the_last_grant() + 1 + self.rng.below(&[10, 200]),
            false => COLLECTION_TIME + 200 + self.rng.below(&[500, 3_000]),
        };
        let back = self.replace_silently(at);
        // Restart the holder's only witness.
        self.add_for("crash client 2", at, back - at + 1);
        self.end = self.end.max(back + 6_000);

        if self.rng.percent(50) {
            let amount = MAX_ONE_WAY_DELAY - self.deployment.latency.as_micros();
            self.add_for(&format!("slow client 1 by {amount}us"), at, self.end - at);
        }
        if self.deployment.setup == Setup::Cluster && self.rng.percent(50) {
            // After the recovery, a slot migration excuses no loss.
            for key in self.workload.keys.iter().rev().take(3) {
                self.move_slot(&redis_key(key, self.deployment), back + 6_000);
            }
            self.end += 1_000;
        }
    }

    /// Delays the holder's last requests, so that each of its connections has just had a late
    /// response. Returns when those responses arrive.
    fn delay_the_last_grant(&mut self) -> u32 {
        self.add_for("cut from client 1 to servers", COLLECTION_TIME - 750, 1_500);
        COLLECTION_TIME
            + 750
            + u32::try_from(self.deployment.latency.as_millis()).unwrap_or_default()
            + 2
    }

    /// Disrupts the holder's connections for a random time that ends at `until`.
    fn degrade(&mut self, until: u32) {
        let duration = 600 + self.rng.below(&[1_500, 6_000]);
        let from = until - duration;
        let amount = self.rng.pick(&[200, 450, 900]);

        match self.rng.in_range(0..8) {
            0..3 => self.add_for(&format!("slow client 1 by {amount}ms"), from, duration),
            // Here the handshake is slow too.
            3 => self.add_for(&format!("slow client 1 by {amount}ms"), 0, until),
            4 => self.add_for("cut from servers to client 1", from, duration),
            5 => self.add_for("pause client 1", from, duration),
            // A longer stall would start a failover.
            6 if self.deployment.replicas == 0 => {
                let fault = self.rng.pick(&["freeze", "throttle", "stop"]);
                self.add_for(&format!("{fault} {}", self.server()), from, duration);
            }
            _ => {
                let (fault, interval) = self.rng.pick(&[("disconnect", 400), ("mute", 1_500)]);
                for at in (from..until).step_by(interval) {
                    self.add(&format!("{fault} client 1"), at, 0);
                }
            }
        }
    }

    /// Silences the connections and loses the data. Returns when a server is available again.
    fn replace_silently(&mut self, at: u32) -> u32 {
        self.add("mute client 1", at - 1, 0);
        let server = self.server();
        let downtime = 1 + self.rng.below(&[10, 2_000, 6_000, 12_000]);

        if self.deployment.replicas == 0 {
            for shard in self.shards_of_a_lease() {
                let stop = format!("stop server {shard} silently for {downtime}ms keeping nothing");
                self.add(&stop, at, downtime);
            }
            return at + downtime;
        }

        // Stop replication early, so that the replicas know no holder.
        let replicas = self.replicas().join(" + ");
        self.add_for(&format!("cut from {server} to {replicas}"), 1_000, at + downtime);
        if self.rng.percent(35) {
            return self.fail_over_unnoticed(at);
        }

        let failover_time =
            if self.deployment.setup == Setup::Address { downtime } else { self.failover_time() };
        self.add_for(&format!("stop {server} silently"), at, failover_time + 5_000);
        if self.deployment.setup == Setup::Address {
            self.add(&format!("promote replica of {server}"), at + failover_time, 0);
        }
        at + failover_time
    }
}
