//! Several losses in a row, each of which can hide the one before. The holders stay well, so the
//! first promise covers them.

use super::{FLUSHES, Storm};
use crate::setup::Setup;

/// How long the servers of a cascade stay apart.
const APART: u32 = 12_000;

impl Storm<'_> {
    pub(super) fn cascade(&mut self) {
        let mut at = 50;
        if self.site.replicas > 0 && self.dice.percent(50) {
            // The replicas know no holder.
            let (server, replicas) = (self.server(), self.replicas().join(" + "));
            self.lines
                .push(format!("cut from {server} to {replicas} for {}ms at 1s", self.from + APART));
        }
        for percent in [85, 25, 25].into_iter().take(self.dice.pick(&[2, 2, 3])) {
            if self.dice.percent(20) {
                self.add("mute all clients", at - 1, 0);
            }
            let fails_over = self.site.replicas > 0 && self.dice.percent(percent);
            at = if fails_over { self.replace_in_reach(at) } else { self.lose_on_each(at) };
            // Nobody else remembers the first client.
            for client in 2..=self.site.clients {
                self.add_for(&format!("crash client {client}"), at, 1);
            }
            at += 2 + self.dice.below(&[100, 100, 1_000, 3_000]);
        }
        self.end = self.end.max(at + 6_000);
    }

    /// A failover of which the old primary may learn nothing, although all clients reach it.
    /// Returns about when it happens.
    pub(super) fn replace_in_reach(&mut self, at: u32) -> u32 {
        let server = self.server();
        if self.site.setup.has_majority() && self.dice.percent(70) {
            let has_sentinel = self.site.setup == Setup::Sentinels && self.dice.percent(40);
            let beside = if has_sentinel { " + sentinel 1" } else { "" };
            self.add_for(&format!("cut between {server}{beside} and servers"), at, APART);
            if self.dice.percent(25) {
                // A node of a Cluster that restarts serves for another timeout.
                let restarts = at + self.dice.number(0..self.site.failover_timeout);
                self.add_for(&format!("stop {server}"), restarts, 10);
                return at + self.failover_time();
            }
        }
        self.add(&format!("promote replica of {server}"), at + 1, 0);
        at + 1 + self.failover_steps()
    }

    /// A restart or a flush, on all servers of a quorum. Returns when it is over.
    pub(super) fn lose_on_each(&mut self, at: u32) -> u32 {
        let is_quick = self.dice.percent(50);
        self.shards_of_a_lease().fold(at, |back, shard| {
            let (loss, down) = match is_quick {
                true => (format!("stop server {shard} for 10ms keeping nothing"), 10),
                false => self.loss(&format!("server {shard}"), FLUSHES * 2),
            };
            self.add(&loss, at, down);
            back.max(at + down)
        })
    }
}
