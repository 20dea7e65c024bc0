//! The faults of the hosts of jobs. Most are aimed at the few calls of an attempt.

use super::Storm;

/// For how long the faults go on, and the jobs after them.
const LENGTH: u32 = 32_000;
const CALM: u32 = 14_000;

impl Storm<'_> {
    pub(super) fn jobs(&mut self) {
        self.from = 3_000;
        match self.dice.number(0..16) {
            _ if self.habits.has_flaky_marks => {}
            0..4 => self.fail_calls_of_hosts(),
            4..6 => self.strike_hosts(),
            6..8 => self.crash_hosts_within_attempts(),
            8..11 => self.outage(),
            11..13 => self.lose_marks(),
            13 => self.pause_hosts_within_attempts(),
            _ => {}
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
                _ => {
                    let passing = self.dice.number(0..6);
                    self.refuse(&host, "at acquire", after, passing);
                }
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

    /// Each crash leaves a lock, a check or a mark behind that was not released.
    fn crash_hosts_within_attempts(&mut self) {
        for after in (0..LENGTH).step_by(2_000) {
            let number = self.dice.number(1..20);
            let from = self.from + after;
            self.lines.push(format!(
                "crash holder for 500ms at acquire {number} from {from}ms plus 50us"
            ));
        }
    }

    /// A host loses the job's lock before its work, or reads its answer after the period.
    fn pause_hosts_within_attempts(&mut self) {
        for after in (0..LENGTH - 6_000).step_by(4_000) {
            let number = self.dice.number(1..12);
            let lasts = self.dice.pick(&[2_000, 5_200, 5_200]);
            self.add_awaiting(
                &format!("pause holder for {lasts}ms after grant {number}"),
                after,
                lasts,
            );
        }
    }

    /// No job may end although a whole period passes without its server.
    fn outage(&mut self) {
        let at = self.dice.number(4_000..8_000);
        let lasts = self.dice.number(3_000..14_000);
        let server = self.server();
        match self.dice.number(0..4) {
            0 => self.add_for("isolate all clients", at, lasts),
            1 => self.add_for(&format!("throttle {server}"), at, lasts),
            _ => {
                self.add_for(&format!("refuse logins of {server}"), at, lasts);
                self.add("disconnect all clients", at + 1, 0);
            }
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
