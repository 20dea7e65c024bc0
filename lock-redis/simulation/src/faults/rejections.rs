//! Rejects single script calls without closing their connection.
//!
//! An operation can consist of several calls, such as a grant and a heartbeat. A broken connection
//! retries all of them, which would hide that the error of one was ignored.

use super::Storm;

/// How long calls are rejected.
const STORM_DURATION: u32 = 14_000;

impl Storm<'_> {
    /// Rejects calls within operations, and often within a subsequent recovery.
    pub(super) fn rejections(&mut self) {
        // The first grant of a process needs the most calls.
        self.from = 2_000;
        for after in (0..STORM_DURATION).step_by(700) {
            for client in 1..=self.deployment.clients {
                let call = self.rng.pick(&["acquire", "acquire", "acquire", "renewal", "request"]);
                let passing = self.rng.pick(&[0, 1, 1, 1, 2]);
                self.reject_script(
                    &format!("client {client}"),
                    &format!("at {call}"),
                    after,
                    passing,
                );
            }
        }
        self.end = STORM_DURATION;
        if self.rng.percent(35) {
            return;
        }

        let at = STORM_DURATION + 4_000;
        let back = self.lose_all_copies(at);
        for client in 2..=self.deployment.clients {
            if self.rng.percent(60) {
                self.add_for(&format!("crash client {client}"), at, back - at + 1);
            }
        }

        // A recovery calls its scripts in a fixed order, and any of them may be rejected.
        let step = self.rng.pick(&["on connection", "on heartbeat", "on heartbeat", "on reclaim"]);
        let passing = self.rng.below(&[2, 6]);
        self.reject_script("client 1", step, back, passing);
        self.end = back + 10_000;
    }

    /// Rejects one script call of a client, after letting `passing` calls through since the
    /// trigger.
    pub(super) fn reject_script(&mut self, client: &str, trigger: &str, after: u32, passing: u32) {
        let fault = format!("refuse script {} of {client} {trigger} of {client}", passing + 1);
        self.add_triggered(&fault, after, 0);
    }
}
