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
                self.refuse(&format!("client {client}"), &format!("at {call}"), after, passing);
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
        // The scripts of a recovery come in a fixed order, and any of them may be the one.
        let step = self.dice.pick(&["on connection", "on heartbeat", "on heartbeat", "on reclaim"]);
        let passing = self.dice.below(&[2, 6]);
        self.refuse("client 1", step, back, passing);
        self.end = back + 10_000;
    }

    /// Refuses one script of a client, when so many have passed since its moment.
    pub(super) fn refuse(&mut self, client: &str, moment: &str, after: u32, passing: u32) {
        let fault = format!("refuse script {} of {client} {moment} of {client}", passing + 1);
        self.add_awaiting(&fault, after, 0);
    }
}
