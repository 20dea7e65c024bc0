//! The faults of the hosts of jobs. Most are aimed at the few calls of a turn.

use super::Storm;

/// For how long the faults go on, and the jobs after them.
const LENGTH: u32 = 32_000;
const CALM: u32 = 14_000;

impl Storm<'_> {
    pub(super) fn jobs(&mut self) {
        self.from = 3_000;
        match self.dice.number(0..10) {
            0..4 => self.fail_calls_of_hosts(),
            4..8 => self.strike_hosts(),
            _ => self.lose_marks(),
        }
        self.end = self.end.max(LENGTH + CALM);
    }

    /// One of the next calls of this host.
    fn call_of(&mut self, host: &str) -> String {
        let call = self.dice.pick(&["acquire", "release"]);
        format!("{call} {} of {host}", self.dice.number(1..5))
    }

    /// None of these faults excuses a run that is missed or repeated.
    fn fail_calls_of_hosts(&mut self) {
        for after in (0..LENGTH).step_by(1_300) {
            let host = self.client();
            let call = self.call_of(&host);
            match self.dice.number(0..4) {
                0 => self.add_awaiting(&format!("lose reply of {call}"), after, 0),
                // The call has its effect, and fails.
                1 => self.add_awaiting(&format!("delay reply of {call} by 1100ms"), after, 0),
                _ => self.refuse(&format!("at {call}"), after, 0),
            }
        }
    }

    fn strike_hosts(&mut self) {
        for after in (0..LENGTH - 6_000).step_by(3_500) {
            let host = self.client();
            let call = self.call_of(&host);
            let lasts = 500 + self.dice.below(&[2_000, 12_000]);
            let fault = match self.dice.number(0..8) {
                0 | 1 => format!("crash {host} for {lasts}ms"),
                2 | 3 => format!("pause {host} for {lasts}ms"),
                4 | 5 => format!("isolate {host} for {lasts}ms"),
                6 => format!("cut from servers to {host} for {lasts}ms"),
                _ => format!("step clock of {host} by -{lasts}ms"),
            };
            self.add_awaiting(&format!("{fault} at {call}"), after, lasts);
        }
    }

    /// A host that starts again asks for periods that have had their runs.
    fn lose_marks(&mut self) {
        let at = self.dice.number(8_000..20_000);
        let back = self.lose_on_each(at);
        let host = self.client();
        self.add_for(&format!("crash {host}"), at, back - at + 1);
    }
}
