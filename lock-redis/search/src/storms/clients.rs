//! The faults of clients.

use super::Storm;

impl Storm<'_> {
    /// Makes a client absent, or nearly so.
    pub(super) fn trouble(&mut self, who: &str, after: u32, lasts: u32) {
        match self.dice.number(0..22) {
            0..6 => self.add_for(&format!("pause {who}"), after, lasts),
            6..10 => self.add_for(&format!("isolate {who}"), after, lasts),
            10 => self.add_for(&format!("cut from {who} to servers"), after, lasts),
            11 | 12 => self.add_for(&format!("cut from servers to {who}"), after, lasts),
            13 | 14 => self.add_for(&format!("crash {who}"), after, lasts),
            15 => {
                self.add_for(&format!("isolate {who}"), after, lasts);
                self.add_for(&format!("crash {who}"), after, lasts);
            }
            16 | 17 => self.add_for(&format!("block {who}"), after, lasts),
            18 => {
                let by = self.dice.pick(&[100, 300, 700]);
                self.add_for(&format!("slow {who} by {by}ms"), after, lasts);
            }
            19 | 20 => self.add(&format!("mute {who}"), after, 0),
            _ => self.add(&format!("disconnect {who}"), after, 0),
        }
    }

    /// Breaks one connection after the other, each with a call or a message on its way.
    pub(super) fn resets(&mut self) {
        let mut after = 0;
        while after < 10_000 {
            let call = self.dice.pick(&["acquire", "release", "release", "renewal"]);
            match self.dice.number(0..10) {
                0 | 1 => self.add_awaiting("unsubscribe all clients at release", after, 0),
                2 => self.add_awaiting("unsubscribe holder on handoff", after, 0),
                3 => self.add_awaiting(&format!("lose request of {call}"), after, 0),
                4 | 5 => self.add_awaiting(&format!("lose reply of {call}"), after, 0),
                6 => self.add_awaiting("disconnect holder on command", after, 0),
                _ => self.lose_an_answer_late(call, after),
            }
            after += 300 + self.dice.below(&[2_000]);
        }
    }

    /// Lets all connections fall silent, several times.
    pub(super) fn silences(&mut self) {
        let mut after = self.dice.below(&[1, 600]);
        while after < 15_000 {
            self.add("mute all clients", after, 5_000);
            after += self.dice.number(4_000..8_000);
        }
    }

    /// Makes the servers of a quorum differ, and the ways of each client to them.
    pub(super) fn votes(&mut self) {
        if self.habits.ttls.contains(&30_000) && self.dice.percent(70) {
            // The votes that it keeps outlast its absence.
            let lasts = self.dice.number(4_000..14_000);
            self.end = lasts + 8_000;
            return self.add_for(&format!("isolate {}", self.server()), 0, lasts);
        }
        if self.dice.percent(55) {
            return self.changing_majorities();
        }
        let mut after = 0;
        while after < 20_000 {
            let server = format!("server {}", self.dice.number(1..4));
            let client = self.client();
            let lasts = self.dice.below(&[1_000, 6_000, 12_000]);
            match self.dice.number(0..6) {
                0..3 => self.add_for(&format!("cut between {client} and {server}"), after, lasts),
                3 => self.add_for(&format!("cut from {server} to {client}"), after, lasts),
                4 => self.add_for(&format!("freeze {server}"), after, lasts),
                _ => self.add_for(&format!("stop {server}"), after, lasts),
            }
            after += self.dice.below(&[500, 4_000]);
        }
    }

    /// The first client loses one server after the other. Just before it has one back, the second
    /// leaves a vote there that it can't release.
    fn changing_majorities(&mut self) {
        let mut after = 0;
        for server in 1..=3 {
            // Its vote there must run out meanwhile.
            let ttl = self.habits.ttls.iter().copied().max().unwrap_or_default().min(10_000);
            let lasts = ttl + self.dice.number(1_000..4_000);
            self.add_for(&format!("cut between client 1 and server {server}"), after, lasts);
            after += lasts;
            let fault =
                format!("cut from client 2 to server {server} for 6s at acquire of client 2");
            let delay = self.site.latency.as_micros();
            self.lines.push(format!("{fault} from {}ms plus {delay}us", self.from + after - 2_000));
        }
        self.end += 6_000;
    }

    /// Others go on with the key before the call is sent again.
    fn lose_an_answer_late(&mut self, call: &str, after: u32) {
        let (client, lasts) = (self.client(), 50 + self.dice.below(&[400]));
        let moment = format!("at {call} of {client} from {}ms", self.from + after);
        self.lines.push(format!("cut from servers to {client} for {lasts}ms {moment}"));
        self.lines.push(format!("disconnect {client} {moment} plus {lasts}ms"));
    }

    /// A caller that does not come for its grant for a long time.
    pub(super) fn block_a_caller(&mut self, client: &str, after: u32, lasts: u32) {
        let from = self.from + after;
        self.lines.push(format!(
            "block {client} for {lasts}ms at acquire of {client} from {from}ms plus 50us"
        ));
        self.end = self.end.max(after + lasts);
    }

    /// All that know anything come back late, and a new process comes before them.
    pub(super) fn delay_everybody(&mut self, at: u32, back: u32) {
        let new = self.dice.number(1..self.site.clients + 1);
        for client in (1..=self.site.clients).filter(|it| *it != new) {
            let (how, late) =
                (self.dice.pick(&["pause", "isolate"]), self.dice.below(&[2_000, 5_000, 13_000]));
            // The first client is always busy, so the others have something to reclaim for it.
            let late = late + if client == 1 { self.dice.pick(&[0, 9_000]) } else { 0 };
            self.add_for(&format!("{how} client {client}"), at, back - at + late + 500);
        }
        self.add_for(&format!("crash client {new}"), at, back - at + 10);
    }

    /// A new process knows nothing, and may be the first to reach the server.
    pub(super) fn start_a_process(&mut self, client: &str, starts: u32) {
        let dies = self.dice.number(0..starts + 1);
        self.add_for(&format!("crash {client}"), dies, starts - dies);
    }
}
