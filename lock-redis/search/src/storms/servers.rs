//! The faults of servers. Each returns when the server or its successor serves again.

use leasehold_testkit::__internal::slot;

use super::{FLUSHES, Storm};
use crate::{
    book::name_of,
    habits::{ANSWER_IN_A_FLOOD, FLOOD},
    setup::Setup,
};

/// For each shard of a new Cluster, the number in whose slot it keeps its registry.
const REGISTRIES: [&str; 3] = ["3", "1", "0"];

impl Storm<'_> {
    /// The replicas of the server.
    pub(super) fn replicas(&self) -> Vec<String> {
        let first = (self.shard - 1) * self.site.replicas + 1;
        (first..first + self.site.replicas).map(|number| format!("replica {number}")).collect()
    }

    /// A restart or a flush, in words, and how long it takes. So many in a hundred are `flushes`.
    pub(super) fn loss(&mut self, server: &str, flushes: u32) -> (String, u32) {
        if self.dice.percent(flushes) {
            return (format!("flush {server}"), 0);
        }
        let (down, silently) = (
            self.dice.below(&[50, 700, 3_000]),
            if self.dice.percent(12) { " silently" } else { "" },
        );
        let keeps = match self.dice.number(0..10) {
            0 => String::new(),
            1..5 => format!(
                " keeping all but {}ms",
                self.dice.below(&[500, 2_000, 2_000, 12_000, 12_000])
            ),
            _ => " keeping nothing".to_owned(),
        };
        (format!("stop {server}{silently} for {down}ms{keeps}"), down)
    }

    pub(super) fn lose_data(&mut self, at: u32) -> u32 {
        let mut back = at;
        for shard in 1..=3 {
            // One server of a quorum is not enough.
            if shard == self.shard || (self.site.setup == Setup::Quorum && self.dice.percent(65)) {
                let (loss, down) = self.loss(&format!("server {shard}"), FLUSHES);
                self.add(&loss, at, down);
                back = back.max(at + down);
                // No connection ends in a flush, so a new process can be the first to find it.
                if down == 0 && self.dice.percent(50) {
                    self.add_for(&format!("crash client {}", self.site.clients), at, 1);
                }
            }
        }
        back
    }

    pub(super) fn fail_over(&mut self, at: u32) -> u32 {
        let (server, replicas) = (self.server(), self.replicas());
        let is_address = self.site.setup == Setup::Address;
        let mut back =
            at + if is_address { self.dice.below(&[50, 2_000]) } else { self.failover_time() };
        let mut goes_on =
            self.dice.below(&[2_000, 7_000, if is_address { 30_000 } else { 16_000 }]);
        if self.dice.percent(60) {
            let begins = self.dice.pick(&[0, 0, at / 2]);
            let lagging =
                if self.dice.percent(80) { replicas.join(" + ") } else { replicas[0].clone() };
            self.add_for(&format!("cut from {server} to {lagging}"), begins, back - begins + 500);
        }
        match self.dice.number(0..10) {
            0 | 1 => {
                let silently = if self.dice.percent(50) { " silently" } else { "" };
                self.add_for(&format!("stop {server}{silently}"), at, back - at + goes_on);
            }
            2 | 3 => {
                back = at;
                if !is_address {
                    self.add(&format!("promote replica of {server}"), at, 3_000);
                }
            }
            _ => {
                goes_on += 3_000;
                self.split(at, back, back - at + goes_on);
            }
        }
        if is_address {
            self.add_for(&format!("promote replica of {server}"), back, goes_on);
            // A new connection may lead to either server.
            for _ in 0..self.dice.pick(&[0, 1, 3]) {
                let after = back + self.dice.number(0..goes_on + 1);
                self.add("disconnect all clients", after, 0);
            }
        }
        back
    }

    /// Cuts the primary off, with some others, for long enough to be replaced.
    fn split(&mut self, at: u32, back: u32, lasts: u32) {
        let mut side = vec![self.server()];
        side.extend(self.dice.percent(50).then(|| "holder".to_owned()));
        side.extend(
            (1..=self.site.clients)
                .filter(|_| self.dice.percent(35))
                .map(|it| format!("client {it}")),
        );
        side.extend(self.replicas().into_iter().skip(1).filter(|_| self.dice.percent(60)));
        let has_sentinel = self.site.setup == Setup::Sentinels && self.dice.percent(75);
        side.extend(has_sentinel.then(|| "sentinel 1".to_owned()));
        // What stands still reads old messages as new ones.
        let mut frozen = vec![self.server()];
        frozen.extend(has_sentinel.then(|| "sentinel 1".to_owned()));
        let freezes = self.dice.percent(35);
        let begins = if freezes { at + self.dice.number(500..2_000) } else { at };
        let thaws = match self.dice.percent(30) {
            true => begins + lasts - 1_000,
            false => back + self.dice.number(1_000..6_000),
        };
        for place in frozen.iter().filter(|_| freezes) {
            self.add_for(&format!("freeze {place}"), at, thaws - at);
        }
        self.add_for(&format!("isolate {}", side.join(" + ")), begins, lasts);
        let restarted =
            if has_sentinel && self.dice.percent(40) { "sentinel 1" } else { "old server" };
        if self.dice.percent(55) {
            let after = back + self.dice.below(&[1_000, 5_000]);
            self.add_for(&format!("stop {restarted}"), after, 50);
        }
        if let Some(client) =
            side.iter().find(|it| it.starts_with("client")).filter(|_| self.dice.percent(50))
        {
            let after = back + self.dice.number(3_000..6_000);
            self.block_a_caller(client, after, lasts);
        }
        // A new process on the side of the old primary.
        if let Some(client) =
            side.iter().rfind(|it| it.starts_with("client")).filter(|_| self.dice.percent(50))
        {
            let any_time = self.dice.number(begins..begins + lasts);
            self.add_for(&format!("crash {client}"), if freezes { thaws } else { any_time }, 10);
        }
    }

    /// Moves the slots of keys, or those in which the servers keep their registries.
    pub(super) fn move_slots(&mut self, at: u32, back: u32) {
        for _ in 0..self.dice.pick(&[1, 2, 3]) {
            let key = self.habits.draw_key(self.dice);
            let name = match self.dice.percent(55) {
                true => name_of(&self.habits.keys[key], self.site),
                false => REGISTRIES[self.shard as usize - 1].to_owned(),
            };
            let after = self.dice.pick(&[0, at.saturating_sub(20), back])
                + self.dice.below(&[10, 10, 1_000, 6_000]);
            self.move_slot(&name, after);
        }
    }

    /// Moves the slot of the server's first registry to the next shard, which it returns.
    pub(super) fn move_registry(&mut self, after: u32, lasts: u32) -> u32 {
        let slot = slot(REGISTRIES[self.shard as usize - 1].as_bytes());
        let to = self.shard % 3 + 1;
        self.add_for(&format!("move slot {slot} to server {to}"), after, lasts);
        to
    }

    /// Moves the slot of a name to any server.
    pub(super) fn move_slot(&mut self, name: &str, after: u32) {
        let (slot, to) = (slot(name.as_bytes()), self.dice.number(1..4));
        let lasts = self.dice.below(&[20, 1_000, 4_000]);
        self.add_for(&format!("move slot {slot} to server {to}"), after, lasts);
    }

    /// Makes answers take up to the limit of this setup, or has the server refuse for a time.
    pub(super) fn slow_down(&mut self) {
        let limit = match self.site.setup {
            _ if self.habits.has_steady_load() => {
                return self.add_for("slow all clients by 480ms", 0, 25_000);
            }
            Setup::One => 3_000,
            Setup::Address | Setup::Sentinels | Setup::Cluster => 1_000,
            Setup::Quorum => 100,
        };
        if self.dice.percent(70) {
            // The latency of the run comes on top.
            let by = limit / self.dice.pick(&[2, 2, 4]) - 20;
            let lasts = self.dice.pick(&[8_000, 35_000]);
            self.add_for(&format!("slow all clients by {by}ms"), 0, lasts);
        } else {
            let lasts = self.dice.below(&[1_000, 8_000]);
            self.add_for(&format!("throttle {}", self.server()), 0, lasts);
        }
    }

    pub(super) fn stall(&mut self) {
        let lasts = self.dice.below(&[3_000, 8_000, 20_000]);
        self.add_for(&format!("freeze {}", self.server()), 0, lasts);
    }

    /// The server is slow from before the flood until its end.
    pub(super) fn overload(&mut self) {
        self.from = FLOOD.start - 5_000;
        // The latency of the run comes on top.
        let by = ANSWER_IN_A_FLOOD / 2 - 20;
        self.add_for(&format!("slow all clients by {by}ms"), 0, FLOOD.end - self.from);
        self.end += 5_000;
    }

    /// A fault that takes no data. Returns when it is over.
    pub(super) fn harm_without_loss(&mut self, at: u32) -> u32 {
        let (server, lasts, client) =
            (self.server(), self.dice.below(&[1_000, 6_000]), self.client());
        match self.dice.number(0..9) {
            0 => self.add_for(&format!("freeze {server}"), at, lasts),
            1 => {
                let by = self.dice.pick(&[2, 20, 100]);
                self.add_for(&format!("starve {server} by {by}ms"), at, lasts);
            }
            2 => self.add_for("slow all clients by 400ms", at, lasts),
            3 => self.add(&format!("flush scripts of {server}"), at, 0),
            4 => self.add(&format!("unsubscribe {client}"), at, 0),
            5 => self.add(&format!("step clock of server by +{lasts}ms"), at, 0),
            6 => self.add(&format!("step clock of server by -{lasts}ms"), at, 0),
            7 => self.add_for("stop replica 1", at, lasts * 3),
            _ => {
                let sentinel = self.dice.number(1..4);
                self.add_for(&format!("isolate sentinel {sentinel}"), at, lasts * 2);
            }
        }
        at + lasts
    }
}
