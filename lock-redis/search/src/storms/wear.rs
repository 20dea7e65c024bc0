//! Connections that have a past when their server is replaced.
//!
//! A process remembers late answers and failed dials, and becomes more patient. The first promise
//! must still cover each lease that it gets afterwards.

use super::Storm;
use crate::{book::name_of, habits::COLLECTING, setup::Setup};

/// The longest time that a message to a prompt server takes, in µs: half a round trip.
const PROMPT: u128 = 25_000;

impl Storm<'_> {
    pub(super) fn wear_and_replace(&mut self) {
        self.from = 0;
        for _ in 0..self.dice.pick(&[1, 1, 2]) {
            let until = COLLECTING - 100 - self.dice.below(&[1_000, 5_000]);
            self.wear(until);
        }

        let at = match self.dice.percent(30) {
            true => self.delay_the_last_grant() + 1 + self.dice.below(&[10, 200]),
            false => COLLECTING + 200 + self.dice.below(&[500, 3_000]),
        };
        let back = self.replace_silently(at);
        // Nobody else remembers the holder.
        self.add_for("crash client 2", at, back - at + 1);
        self.end = self.end.max(back + 6_000);

        if self.dice.percent(50) {
            let by = PROMPT - self.site.latency.as_micros();
            self.add_for(&format!("slow client 1 by {by}us"), at, self.end - at);
        }
        if self.site.setup == Setup::Cluster && self.dice.percent(50) {
            // After the recovery, a slot that moves excuses nothing.
            for key in self.habits.keys.iter().rev().take(3) {
                self.move_slot(&name_of(key, self.site), back + 6_000);
            }
            self.end += 1_000;
        }
    }

    /// Holds up the last requests of the holder, so that all its connections have just had a late
    /// answer. Returns when those answers have come.
    fn delay_the_last_grant(&mut self) -> u32 {
        self.add_for("cut from client 1 to servers", COLLECTING - 750, 1_500);
        COLLECTING + 750 + u32::try_from(self.site.latency.as_millis()).unwrap_or_default() + 2
    }

    /// Troubles the connections of the holder for a time that ends at `until`.
    fn wear(&mut self, until: u32) {
        let lasts = 600 + self.dice.below(&[1_500, 6_000]);
        let from = until - lasts;
        let by = self.dice.pick(&[200, 450, 900]);

        match self.dice.number(0..8) {
            0..3 => self.add_for(&format!("slow client 1 by {by}ms"), from, lasts),
            // The login is slow too.
            3 => self.add_for(&format!("slow client 1 by {by}ms"), 0, until),
            4 => self.add_for("cut from servers to client 1", from, lasts),
            5 => self.add_for("pause client 1", from, lasts),
            // A longer stall would start a failover.
            6 if self.site.replicas == 0 => {
                let how = self.dice.pick(&["freeze", "throttle", "stop"]);
                self.add_for(&format!("{how} {}", self.server()), from, lasts);
            }
            _ => {
                let (how, interval) = self.dice.pick(&[("disconnect", 400), ("mute", 1_500)]);
                for at in (from..until).step_by(interval) {
                    self.add(&format!("{how} client 1"), at, 0);
                }
            }
        }
    }

    /// The connections fall silent, and the data is lost. Returns when a server is there again.
    fn replace_silently(&mut self, at: u32) -> u32 {
        self.add("mute client 1", at - 1, 0);
        let server = self.server();
        let down = 1 + self.dice.below(&[10, 2_000, 6_000, 12_000]);

        if self.site.replicas == 0 {
            for shard in self.shards_of_a_lease() {
                let stop = format!("stop server {shard} silently for {down}ms keeping nothing");
                self.add(&stop, at, down);
            }
            return at + down;
        }

        // The replicas know no holder.
        let replicas = self.replicas().join(" + ");
        self.add_for(&format!("cut from {server} to {replicas}"), 1_000, at + down);
        if self.dice.percent(35) {
            return self.replace_in_reach(at);
        }

        let takes = if self.site.setup == Setup::Address { down } else { self.failover_time() };
        self.add_for(&format!("stop {server} silently"), at, takes + 5_000);
        if self.site.setup == Setup::Address {
            self.add(&format!("promote replica of {server}"), at + takes, 0);
        }
        at + takes
    }
}
