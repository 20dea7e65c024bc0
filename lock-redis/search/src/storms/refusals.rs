//! Single calls that fail on a connection that stays.
//!
//! An operation can take several calls, such as a grant and then a heartbeat. A broken connection
//! repeats all of them, and so hides a failure that one of them has ignored.

use super::Storm;

/// For how long the operations are struck.
const LENGTH: u32 = 14_000;

impl Storm<'_> {
    /// Strikes the rounds of operations, and often those of a recovery after them.
    pub(super) fn refusals(&mut self) {
        // The first grant of a process needs the most calls.
        self.from = 2_000;
        for after in (0..LENGTH).step_by(700) {
            for client in 1..=self.site.clients {
                let call = self.dice.pick(&["acquire", "acquire", "acquire", "renewal", "request"]);
                let passing = self.dice.pick(&[0, 1, 1, 1, 2]);
                self.refuse(&format!("at {call} of client {client}"), after, passing);
            }
        }
        self.end = LENGTH;
        if self.dice.percent(35) {
            return;
        }

        let at = LENGTH + 4_000;
        let back = self.lose_on_each(at);
        for client in 2..=self.site.clients {
            if self.dice.percent(60) {
                self.add_for(&format!("crash client {client}"), at, back - at + 1);
            }
        }
        let step = match self.dice.number(0..4) {
            0 => format!("command {}", self.dice.number(1..12)),
            1 => "reclaim".to_owned(),
            _ => "heartbeat".to_owned(),
        };
        let passing = self.dice.pick(&[0, 1, 1, 2]);
        self.refuse(&format!("on {step} of client 1"), back, passing);
        self.end = back + 10_000;
    }

    /// Has the server refuse for one round trip, when about so many calls have passed since the
    /// moment.
    pub(super) fn refuse(&mut self, moment: &str, after: u32, passing: u32) {
        let latency = self.site.latency.as_micros();
        let lasts = latency * 2;
        let delay = latency * u128::from(passing) * 5 / 4;
        let from = self.from + after;

        for shard in self.shards_of_a_lease() {
            self.lines.push(format!(
                "throttle server {shard} for {lasts}us {moment} from {from}ms plus {delay}us"
            ));
        }
    }
}
