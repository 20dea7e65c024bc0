//! The storms of the themes in which a replica takes over.

use super::Storm;
use crate::{book::name_of, setup::Setup};

/// Longer than the margin and a heartbeat.
const LONG: u32 = 17_000;

impl Storm<'_> {
    /// The server and the first client, with some clients from the third on. The first two are
    /// busy, so each side of a partition has work.
    fn old_side(&mut self) -> Vec<String> {
        let others = (3..=self.site.clients).filter(|_| self.dice.percent(60));
        let clients: Vec<_> = [1].into_iter().chain(others).collect();
        clients.iter().map(|it| format!("client {it}")).chain([self.server()]).collect()
    }

    /// The next primary may lose its data too.
    pub(super) fn split_brain(&mut self) {
        let (side, lasts) = (self.old_side(), LONG + self.dice.below(&[12_000]));
        self.add_for(&format!("isolate {}", side.join(" + ")), 0, lasts);
        let promoted = self.dice.below(&[10, 2_000]);
        self.add_for("promote replica of server 1", promoted, lasts - promoted);
        if self.dice.percent(40) {
            let (loss, down) = self.loss(&self.server(), 20);
            let at = promoted + self.dice.number(500..5_000);
            self.add(&loss, at, down);
        }
    }

    /// All clients reach both primaries, and each new connection may lead to either.
    pub(super) fn flapping(&mut self) {
        self.add_for("promote replica of server 1", 0, 10_000);
        for after in (500..10_000).step_by(1_500) {
            self.add("disconnect all clients", after, 0);
        }
    }

    /// The old primary stalls or restarts about when its confirmation ends.
    pub(super) fn old_primary(&mut self) {
        let (split, timeout) = (2_000, self.site.failover_timeout);
        let lasts = (timeout * 2).max(9_000) + self.dice.below(&[4_000]);
        let (mut side, server) = (self.old_side(), self.server());
        let has_sentinel = self.site.setup == Setup::Sentinels && self.dice.percent(85);
        side.extend(has_sentinel.then(|| "sentinel 1".to_owned()));
        side.extend(self.replicas().into_iter().skip(1).filter(|_| self.dice.percent(30)));
        let stalls = self.dice.below(&[split, split + 3_000]);
        let stall = self.dice.number(1_500..4_500);
        let is_planned = self.site.setup == Setup::Sentinels && self.dice.percent(50);
        if self.dice.percent(75) {
            let frozen = if is_planned && stalls > split { "old server" } else { &server };
            let freeze = format!("freeze {frozen} for {stall}ms at acquire of client 1");
            self.add_awaiting(&freeze, stalls, stall);
        }
        self.add_for(&format!("isolate {}", side.join(" + ")), split, lasts);
        if is_planned {
            self.add(&format!("promote replica of {server}"), split + 1, 0);
        }
        if self.dice.percent(40) {
            let at = split + self.dice.below(&[3_000]);
            self.add_for("crash client 1", at, 10);
        }
        let replaced = split + self.failover_time();
        if self.site.setup == Setup::Cluster || self.dice.percent(40) {
            let at = replaced + self.dice.below(&[1_000, 3_000]);
            self.add_for("stop old server", at, 50);
        }
        if self.dice.percent(40) {
            let at = replaced + self.dice.number(2_000..8_000);
            self.block_a_caller("client 1", at, lasts);
        }
        if self.site.setup == Setup::Cluster {
            for key in 0..self.habits.keys.len().min(6) {
                let after = replaced + self.dice.below(&[4_000]);
                self.move_slot(&name_of(&self.habits.keys[key], self.site), after);
            }
        }
    }

    /// The leader of a failover is cut off with its replica and a client, just after its election.
    pub(super) fn minority(&mut self) {
        let lasts = self.dice.number(5_000..14_000);
        self.add("promote replica of server 1", 0, 0);
        self.add_for("isolate sentinel 1 + replica 1 + client 2", 0, lasts);
        self.end += 6_000;
    }

    /// A replica may have been away for long: all of them, or one that then relieves the other.
    pub(super) fn lag(&mut self) {
        let (replicas, server) = (self.replicas(), self.server());
        // It takes a lock seldom, and the next primary has the least to go by just before one.
        if !self.habits.role(1).has_locker() {
            (self.moment, self.end) = (Some("at acquire of client 1"), LONG + 12_000);
        }
        let is_long_ago = self.habits.role(1).has_locker() && self.dice.percent(75);
        let lag = match is_long_ago && replicas.len() > 1 {
            true => self.dice.number(4_000..7_500),
            false => self.dice.below(&[1, 3_000, 7_000, 7_000]),
        };
        if is_long_ago {
            self.from = LONG + 1_000;
        }
        match &replicas[..] {
            [first, second] if is_long_ago => {
                self.moment = None;
                self.lines.push(format!("stop {second} for {LONG}ms at 1s"));
                self.add_for(&format!("stop {first}"), 0, lag);
                self.add_for(&format!("stop {second}"), lag, LONG);
            }
            [only] if is_long_ago => {
                self.lines.push(format!("stop {only} for {}ms at 1s", LONG + 10_000));
            }
            _ => {}
        }
        let behind = if is_long_ago { replicas[0].clone() } else { replicas.join(" + ") };
        self.add_for(&format!("cut from {server} to {behind}"), 0, lag + 1_000);
        let back = if self.site.setup == Setup::Address { LONG + 2_000 } else { LONG - 3_000 };
        // Any process that stays brings the manifests along, unless it is a new one.
        let has_witness = self.dice.percent(50);
        for client in 1..=self.site.clients {
            if !has_witness && client == self.site.clients {
                self.add_for(&format!("crash client {client}"), lag, 10);
            } else if !has_witness || self.dice.percent(if client == 1 { 80 } else { 25 }) {
                self.add_for(&format!("isolate client {client}"), lag, back);
            }
        }
        self.add_for(&format!("stop {server}"), lag + 1, back);
        if self.site.setup == Setup::Address {
            self.add(&format!("promote replica of {server}"), lag + 100, 0);
        }
    }
}
