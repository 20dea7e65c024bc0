//! The storms that excuse little, so that the programs can expect much.

use leasehold_testkit::__internal::slot;

use super::Storm;
use crate::{book::name_of, setup::Setup};

/// For how long the programs go on from the start of such a storm.
const LENGTH: u32 = 18_000;

impl Storm<'_> {
    /// No fault at all, steps of the servers' clock, or faults that only hold calls up.
    pub(super) fn contract(&mut self) {
        self.end = LENGTH;
        match self.dice.number(0..13) {
            0..2 => {}
            2..5 => {
                let sign = self.dice.pick(&['+', '+', '-']);
                for after in [0, 4_000, 8_000, 12_000] {
                    let by = self.dice.number(1_500..12_000);
                    let call = self.dice.pick(&["acquire", "renewal", "renewal", "release"]);
                    self.add_awaiting(
                        &format!("step clock of server by {sign}{by}ms at {call}"),
                        after,
                        0,
                    );
                }
            }
            5..8 if self.site.setup == Setup::Cluster => self.move_under_calls(),
            8..12 => self.interrupt_calls(),
            _ => {
                let mut after = 0;
                while after < LENGTH / 2 {
                    self.hold_up(after);
                    after += self.dice.below(&[2_000, 9_000]);
                }
            }
        }
    }

    /// Each busy client loses an answer about once a second. At the end, all may be cut off for
    /// longer than a short lease lasts.
    pub(super) fn repeats(&mut self) {
        for after in (0..12_000).step_by(500) {
            let call =
                self.dice.pick(&["acquire", "acquire", "acquire", "release", "release", "renewal"]);
            let client = after / 500 % 2 + 1;
            self.add_awaiting(&format!("lose reply of {call} of client {client}"), after, 2_000);
        }
        if self.dice.percent(50) {
            let from = self.from + 13_000;
            self.lines.push(format!(
                "cut from all clients to servers for 6s at renewal from {from}ms plus 25ms"
            ));
            self.end = 27_000;
        }
    }

    /// Calls are under way in both busy clients when these are held up, or are refused.
    pub(super) fn hold_all_up(&mut self) {
        self.end = LENGTH;
        match self.dice.number(0..5) {
            0 if self.site.replicas == 0 => {
                self.add_for(&format!("throttle {}", self.server()), 0, 1_500);
            }
            0 | 1 => self.add_for("slow all clients by 150ms", 0, LENGTH),
            2 => self.strike_calls("pause", "acquire", self.habits.ttls[0].min(3_000) + 200),
            _ => self.strike_calls("isolate", "renewal", 1_200),
        }
    }

    /// Strikes both busy clients again and again, each time just after they have sent such a call.
    fn strike_calls(&mut self, fault: &str, call: &str, lasts: u32) {
        for from in (self.from..self.from + LENGTH - lasts).step_by(lasts as usize + 1_000) {
            for client in ["client 1", "client 2"] {
                self.lines.push(format!(
                    "{fault} {client} for {lasts}ms at {call} of {client} from {from}ms plus 50us"
                ));
            }
        }
    }

    /// A busy client gets no messages for a while, and the other loses answers to its releases.
    pub(super) fn miss_messages(&mut self) {
        let lasts = self.dice.number(1_000..3_000);
        for after in [0, 11_000] {
            self.add_for("cut from servers to client 1", after, lasts);
            self.add("disconnect client 1", after + lasts - 1, 10_000);
            self.add("unsubscribe client 1", after + lasts - 1, 0);
        }
        for from in (2_000..self.from + lasts).step_by(1_500) {
            self.lines.push(format!("lose reply of release of client 2 from {from}ms"));
        }
    }

    /// The keys move between a call whose answer is lost and its repetition.
    pub(super) fn move_under_calls(&mut self) {
        self.end = LENGTH;
        for to in 1..=3 {
            let call = self.dice.pick(&["acquire", "release", "release"]);
            let moment = format!("at {call} of client 1 from {}ms", self.from + to * 3_000);
            self.lines.push(format!("cut from servers to client 1 for 200ms {moment}"));
            for key in &self.habits.keys {
                let slot = slot(name_of(key, self.site).as_bytes());
                self.lines
                    .push(format!("move slot {slot} to server {to} for 10ms {moment} plus 50ms"));
            }
            self.lines.push(format!("disconnect client 1 {moment} plus 199ms"));
        }
    }

    /// Calls lose their answers, and then their connections. No new one can be made for a while.
    fn interrupt_calls(&mut self) {
        let restarts =
            self.site.setup == Setup::One && !self.site.full_quarantine && self.dice.percent(50);
        for (client, after) in [(1, 0), (2, 4_000), (1, 8_000)] {
            let call = self.dice.pick(&["acquire", "acquire", "renewal", "release"]);
            let moment = format!("at {call} of client {client} from {}ms", self.from + after);
            let (breaks, lasts) = (30 + self.dice.below(&[400]), self.dice.number(500..4_000));
            let (cut, fault) = match restarts {
                true => {
                    (breaks + 1, format!("stop server for {}ms", self.dice.pick(&[10, 10, 1_000])))
                }
                false => (lasts, format!("disconnect client {client}")),
            };
            self.lines.push(format!("cut from servers to client {client} for {cut}ms {moment}"));
            self.lines.push(format!("{fault} {moment} plus {breaks}ms"));
        }
    }

    fn hold_up(&mut self, after: u32) {
        let client = self.client();
        let server = self.server();
        let call = self.dice.pick(&["acquire", "acquire", "renewal", "renewal", "release"]);
        let lasts = self.dice.below(&[600, 2_500, 5_000]);
        let fault = match self.dice.number(0..8) {
            0 => format!("cut from servers to {client}"),
            1 => format!("cut from {client} to servers"),
            2 => format!("slow {client} by {}ms", self.dice.pick(&[100, 400])),
            3 => format!("pause {client}"),
            // A longer silence would start a failover.
            4 if self.site.replicas == 0 => format!("freeze {server}"),
            5 if self.site.replicas == 0 => format!("throttle {server}"),
            _ => return self.trouble(&client, after, lasts),
        };
        self.add_awaiting(&format!("{fault} for {lasts}ms at {call} of {client}"), after, lasts);
    }

    /// Every lease of the first client must outlive this. After its pause, all are due at once.
    pub(super) fn masses(&mut self) {
        self.end = LENGTH;
        if self.dice.percent(60) {
            self.add_for("pause client 1", 0, 7_000);
        }
        let fault = self.dice.pick(&[
            "stop server for 100ms keeping nothing",
            "stop server for 100ms keeping nothing",
            "stop server for 100ms",
            "disconnect client 1",
        ]);
        self.add(fault, 10, 0);
    }
}
