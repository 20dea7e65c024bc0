//! Faults for the hosts of jobs. Most target the few calls with which a host begins a run.

use super::Storm;

/// How long faults are injected.
const STORM_DURATION: u32 = 32_000;
/// How long the jobs continue afterwards.
const COOLDOWN: u32 = 14_000;

impl Storm<'_> {
    pub(super) fn jobs(&mut self) {
        self.from = 3_000;
        match self.rng.in_range(0..16) {
            _ if self.workload.has_flaky_marks => {}
            0..4 => self.fail_calls_of_hosts(),
            4..6 => self.disrupt_hosts(),
            6..8 => self.crash_hosts_within_attempts(),
            8..11 => self.outage(),
            11..13 => self.lose_marks(),
            13 => self.pause_hosts_within_attempts(),
            _ => {}
        }
        self.end = self.end.max(STORM_DURATION + COOLDOWN);
    }

    /// Picks one of the host's next calls, in the syntax of a plan.
    fn call_of(&mut self, host: &str) -> String {
        let call = self.rng.pick(&["acquire", "release"]);
        format!("{call} {} of {host}", self.rng.in_range(1..5))
    }

    /// Fails single calls, which excuses no missed or repeated run.
    fn fail_calls_of_hosts(&mut self) {
        for after in (0..STORM_DURATION).step_by(1_300) {
            let host = self.pick_client();
            let call = self.call_of(&host);
            match self.rng.in_range(0..4) {
                0 => self.add_triggered(&format!("lose reply of {call}"), after, 0),
                // The call takes effect, but times out.
                1 => self.add_triggered(&format!("delay reply of {call} by 1100ms"), after, 0),
                _ => {
                    let passing = self.rng.in_range(0..6);
                    self.reject_script(&host, "at acquire", after, passing);
                }
            }
        }
    }

    fn disrupt_hosts(&mut self) {
        for after in (0..STORM_DURATION - 6_000).step_by(3_500) {
            let host = self.pick_client();
            let call = self.call_of(&host);
            let duration = 500 + self.rng.below(&[2_000, 12_000]);

            let fault = match self.rng.in_range(0..8) {
                0 | 1 => format!("crash {host} for {duration}ms"),
                2 | 3 => format!("pause {host} for {duration}ms"),
                4 | 5 => format!("isolate {host} for {duration}ms"),
                6 => format!("cut from servers to {host} for {duration}ms"),
                _ => format!("step clock of {host} by -{duration}ms"),
            };
            self.add_triggered(&format!("{fault} at {call}"), after, duration);
        }
    }

    /// Each crash leaves an unreleased lock, check or mark behind.
    fn crash_hosts_within_attempts(&mut self) {
        for after in (0..STORM_DURATION).step_by(2_000) {
            let number = self.rng.in_range(1..20);
            let from = self.from + after;
            self.lines.push(format!(
                "crash holder for 500ms at acquire {number} from {from}ms plus 50us"
            ));
        }
    }

    /// A host loses the job's lock before its run, or reads a response after the period has ended.
    fn pause_hosts_within_attempts(&mut self) {
        for after in (0..STORM_DURATION - 6_000).step_by(4_000) {
            let number = self.rng.in_range(1..12);
            let duration = self.rng.pick(&[2_000, 5_200, 5_200]);
            self.add_triggered(
                &format!("pause holder for {duration}ms after grant {number}"),
                after,
                duration,
            );
        }
    }

    /// Makes the server unavailable, possibly for a whole period. No job may give up.
    fn outage(&mut self) {
        let at = self.rng.in_range(4_000..8_000);
        let duration = self.rng.in_range(3_000..14_000);
        let server = self.server();

        match self.rng.in_range(0..4) {
            0 => self.add_for("isolate all clients", at, duration),
            1 => self.add_for(&format!("throttle {server}"), at, duration),
            _ => {
                self.add_for(&format!("refuse logins of {server}"), at, duration);
                self.add("disconnect all clients", at + 1, 0);
            }
        }
    }

    /// Loses the server's data, and restarts a host, which then attempts periods that have already
    /// run.
    fn lose_marks(&mut self) {
        let at = self.rng.in_range(8_000..20_000);
        let back = self.lose_all_copies(at);
        let host = self.pick_client();
        self.add_for(&format!("crash {host}"), at, back - at + 1);
    }
}
