//! Several data losses in a row, each of which can hide the previous one. The holders stay healthy,
//! so the first promise covers them.

use super::{FLUSH_PERCENT, Storm};
use crate::setup::Setup;

/// How long a partition between servers lasts.
const PARTITION_TIME: u32 = 12_000;

impl Storm<'_> {
    pub(super) fn cascade(&mut self) {
        let mut at = 50;
        if self.deployment.replicas > 0 && self.rng.percent(50) {
            // Stop replication early, so that the replicas know no holder.
            let server = self.server();
            let replicas = self.replicas().join(" + ");
            self.lines.push(format!(
                "cut from {server} to {replicas} for {}ms at 1s",
                self.from + PARTITION_TIME
            ));
        }

        for failover_percent in [85, 25, 25].into_iter().take(self.rng.pick(&[2, 2, 3])) {
            if self.rng.percent(20) {
                self.add("mute all clients", at - 1, 0);
            }

            let fails_over = self.deployment.replicas > 0 && self.rng.percent(failover_percent);
            at = if fails_over { self.fail_over_unnoticed(at) } else { self.lose_all_copies(at) };

            // Restart all witnesses of the first client.
            for client in 2..=self.deployment.clients {
                self.add_for(&format!("crash client {client}"), at, 1);
            }
            at += 2 + self.rng.below(&[100, 100, 1_000, 3_000]);
        }

        self.end = self.end.max(at + 6_000);
    }

    /// Adds a failover that the old primary may not learn of, although all clients can reach it.
    /// Returns the approximate time of the promotion.
    pub(super) fn fail_over_unnoticed(&mut self, at: u32) -> u32 {
        let server = self.server();
        if self.deployment.setup.has_majority() && self.rng.percent(70) {
            let has_sentinel = self.deployment.setup == Setup::Sentinels && self.rng.percent(40);
            let with_sentinel = if has_sentinel { " + sentinel 1" } else { "" };
            self.add_for(
                &format!("cut between {server}{with_sentinel} and servers"),
                at,
                PARTITION_TIME,
            );
            if self.rng.percent(25) {
                // A Cluster node that restarts serves for another node timeout.
                let restarts = at + self.rng.in_range(0..self.deployment.failover_timeout);
                self.add_for(&format!("stop {server}"), restarts, 10);
                return at + self.failover_time();
            }
        }

        self.add(&format!("promote replica of {server}"), at + 1, 0);
        at + 1 + self.failover_steps()
    }

    /// Adds a restart or flush of each server that has a lease. Returns when the last one is back.
    pub(super) fn lose_all_copies(&mut self, at: u32) -> u32 {
        let is_quick = self.rng.percent(50);

        let mut back = at;
        for shard in self.shards_of_a_lease() {
            let (loss, downtime) = match is_quick {
                true => (format!("stop server {shard} for 10ms keeping nothing"), 10),
                false => self.pick_data_loss(&format!("server {shard}"), FLUSH_PERCENT * 2),
            };
            self.add(&loss, at, downtime);
            back = back.max(at + downtime);
        }
        back
    }
}
