//! Mild storms. They excuse few responses, so the workload can check the API's contract strictly.

use leasehold_testkit::__internal::slot;

use super::Storm;
use crate::{client_log::redis_key, setup::Setup};

/// How long the workload runs after the storm has begun.
const STORM_DURATION: u32 = 18_000;

impl Storm<'_> {
    /// Adds clock steps, faults that only delay calls, or nothing at all.
    pub(super) fn contract(&mut self) {
        self.end = STORM_DURATION;
        match self.rng.in_range(0..13) {
            0..2 => {}
            2..5 => {
                let sign = self.rng.pick(&['+', '+', '-']);
                for after in [0, 4_000, 8_000, 12_000] {
                    let amount = self.rng.in_range(1_500..12_000);
                    let call = self.rng.pick(&["acquire", "renewal", "renewal", "release"]);
                    self.add_triggered(
                        &format!("step clock of server by {sign}{amount}ms at {call}"),
                        after,
                        0,
                    );
                }
            }
            5..8 if self.deployment.setup == Setup::Cluster => self.migrate_during_calls(),
            8..12 => self.interrupt_calls(),
            _ => {
                let mut after = 0;
                while after < STORM_DURATION / 2 {
                    self.delay_a_call(after);
                    after += self.rng.below(&[2_000, 9_000]);
                }
            }
        }
    }

    /// Loses a response of each busy client about once per second. At the end, all clients may be
    /// partitioned for longer than a short lease lasts.
    pub(super) fn repeats(&mut self) {
        for after in (0..12_000).step_by(500) {
            let call =
                self.rng.pick(&["acquire", "acquire", "acquire", "release", "release", "renewal"]);
            let client = after / 500 % 2 + 1;
            self.add_triggered(&format!("lose reply of {call} of client {client}"), after, 2_000);
        }

        if self.rng.percent(50) {
            let from = self.from + 13_000;
            self.lines.push(format!(
                "cut from all clients to servers for 6s at renewal from {from}ms plus 25ms"
            ));
            self.end = 27_000;
        }
    }

    /// Delays or rejects the calls that both busy clients have in flight.
    pub(super) fn delay_all_calls(&mut self) {
        self.end = STORM_DURATION;
        match self.rng.in_range(0..5) {
            0 if self.deployment.replicas == 0 => {
                self.add_for(&format!("throttle {}", self.server()), 0, 1_500);
            }
            0 | 1 => self.add_for("slow all clients by 150ms", 0, STORM_DURATION),
            2 => {
                self.inject_after_calls("pause", "acquire", self.workload.ttls[0].min(3_000) + 200);
            }
            _ => self.inject_after_calls("isolate", "renewal", 1_200),
        }
    }

    /// Injects `fault` into both busy clients repeatedly, each time just after they have sent
    /// `call`.
    fn inject_after_calls(&mut self, fault: &str, call: &str, duration: u32) {
        for from in
            (self.from..self.from + STORM_DURATION - duration).step_by(duration as usize + 1_000)
        {
            for client in ["client 1", "client 2"] {
                self.lines.push(format!(
                    "{fault} {client} for {duration}ms at {call} of {client} from {from}ms plus 50us"
                ));
            }
        }
    }

    /// One busy client misses pub/sub messages, and the other loses the responses to its releases.
    pub(super) fn miss_messages(&mut self) {
        let duration = self.rng.in_range(1_000..3_000);
        for after in [0, 11_000] {
            self.add_for("cut from servers to client 1", after, duration);
            self.add("disconnect client 1", after + duration - 1, 10_000);
            self.add("unsubscribe client 1", after + duration - 1, 0);
        }

        for from in (2_000..self.from + duration).step_by(1_500) {
            self.lines.push(format!("lose reply of release of client 2 from {from}ms"));
        }
    }

    /// Migrates the keys between a call whose response is lost and its retry.
    pub(super) fn migrate_during_calls(&mut self) {
        self.end = STORM_DURATION;
        for target in 1..=3 {
            let call = self.rng.pick(&["acquire", "release", "release"]);
            let trigger = format!("at {call} of client 1 from {}ms", self.from + target * 3_000);
            self.lines.push(format!("cut from servers to client 1 for 200ms {trigger}"));
            for key in &self.workload.keys {
                let slot = slot(redis_key(key, self.deployment).as_bytes());
                self.lines.push(format!(
                    "move slot {slot} to server {target} for 10ms {trigger} plus 50ms"
                ));
            }
            self.lines.push(format!("disconnect client 1 {trigger} plus 199ms"));
        }
    }

    /// Calls lose their responses and then their connections, and reconnecting fails for a while.
    fn interrupt_calls(&mut self) {
        let restarts = self.deployment.setup == Setup::One
            && !self.deployment.full_quarantine
            && self.rng.percent(50);

        for (client, after) in [(1, 0), (2, 4_000), (1, 8_000)] {
            let call = self.rng.pick(&["acquire", "acquire", "renewal", "release"]);
            let trigger = format!("at {call} of client {client} from {}ms", self.from + after);
            let breaks_after = 30 + self.rng.below(&[400]);
            let duration = self.rng.in_range(500..4_000);

            let (cut, fault) = match restarts {
                true => (
                    breaks_after + 1,
                    format!("stop server for {}ms", self.rng.pick(&[10, 10, 1_000])),
                ),
                false => (duration, format!("disconnect client {client}")),
            };
            self.lines.push(format!("cut from servers to client {client} for {cut}ms {trigger}"));
            self.lines.push(format!("{fault} {trigger} plus {breaks_after}ms"));
        }
    }

    fn delay_a_call(&mut self, after: u32) {
        let client = self.pick_client();
        let server = self.server();
        let call = self.rng.pick(&["acquire", "acquire", "renewal", "renewal", "release"]);
        let duration = self.rng.below(&[600, 2_500, 5_000]);

        let fault = match self.rng.in_range(0..8) {
            0 => format!("cut from servers to {client}"),
            1 => format!("cut from {client} to servers"),
            2 => format!("slow {client} by {}ms", self.rng.pick(&[100, 400])),
            3 => format!("pause {client}"),
            // A longer silence would start a failover.
            4 if self.deployment.replicas == 0 => format!("freeze {server}"),
            5 if self.deployment.replicas == 0 => format!("throttle {server}"),
            _ => return self.disrupt_client(&client, after, duration),
        };
        self.add_triggered(
            &format!("{fault} for {duration}ms at {call} of {client}"),
            after,
            duration,
        );
    }

    /// Faults that all leases of the bulk holder must survive. After its pause, all renewals are
    /// due at once.
    pub(super) fn masses(&mut self) {
        self.end = STORM_DURATION;
        if self.rng.percent(60) {
            self.add_for("pause client 1", 0, 7_000);
        }

        let fault = self.rng.pick(&[
            "stop server for 100ms keeping nothing",
            "stop server for 100ms keeping nothing",
            "stop server for 100ms",
            "disconnect client 1",
        ]);
        self.add(fault, 10, 0);
    }
}
