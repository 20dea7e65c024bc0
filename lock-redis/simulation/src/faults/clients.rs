//! Faults of clients and their connections.

use super::Storm;

impl Storm<'_> {
    /// Adds a random fault that makes a client absent, or nearly so.
    pub(super) fn disrupt_client(&mut self, client: &str, after: u32, duration: u32) {
        match self.rng.in_range(0..22) {
            0..6 => self.add_for(&format!("pause {client}"), after, duration),
            6..10 => self.add_for(&format!("isolate {client}"), after, duration),
            10 => self.add_for(&format!("cut from {client} to servers"), after, duration),
            11 | 12 => self.add_for(&format!("cut from servers to {client}"), after, duration),
            13 | 14 => self.add_for(&format!("crash {client}"), after, duration),
            15 => {
                self.add_for(&format!("isolate {client}"), after, duration);
                self.add_for(&format!("crash {client}"), after, duration);
            }
            16 | 17 => self.add_for(&format!("block {client}"), after, duration),
            18 => {
                let amount = self.rng.pick(&[100, 300, 700]);
                self.add_for(&format!("slow {client} by {amount}ms"), after, duration);
            }
            19 | 20 => self.add(&format!("mute {client}"), after, 0),
            _ => self.add(&format!("disconnect {client}"), after, 0),
        }
    }

    /// Breaks one connection after another, each with a call or message in flight.
    pub(super) fn resets(&mut self) {
        let mut after = 0;
        while after < 10_000 {
            let call = self.rng.pick(&["acquire", "release", "release", "renewal"]);
            match self.rng.in_range(0..10) {
                0 | 1 => self.add_triggered("unsubscribe all clients at release", after, 0),
                2 => self.add_triggered("unsubscribe holder on handoff", after, 0),
                3 => self.add_triggered(&format!("lose request of {call}"), after, 0),
                4 | 5 => self.add_triggered(&format!("lose reply of {call}"), after, 0),
                6 => self.add_triggered("disconnect holder on command", after, 0),
                _ => self.lose_response_with_delay(call, after),
            }
            after += 300 + self.rng.below(&[2_000]);
        }
    }

    /// Silences all connections, several times.
    pub(super) fn silences(&mut self) {
        let mut after = self.rng.below(&[1, 600]);
        while after < 15_000 {
            self.add("mute all clients", after, 5_000);
            after += self.rng.in_range(4_000..8_000);
        }
    }

    /// Makes the servers of a quorum diverge, through outages and partial partitions.
    pub(super) fn votes(&mut self) {
        if self.workload.ttls.contains(&30_000) && self.rng.percent(70) {
            // The votes on the isolated server outlast the partition.
            let duration = self.rng.in_range(4_000..14_000);
            self.end = duration + 8_000;
            return self.add_for(&format!("isolate {}", self.server()), 0, duration);
        }
        if self.rng.percent(55) {
            return self.changing_majorities();
        }

        let mut after = 0;
        while after < 20_000 {
            let server = format!("server {}", self.rng.in_range(1..4));
            let client = self.pick_client();
            let duration = self.rng.below(&[1_000, 6_000, 12_000]);
            match self.rng.in_range(0..6) {
                0..3 => {
                    self.add_for(&format!("cut between {client} and {server}"), after, duration);
                }
                3 => self.add_for(&format!("cut from {server} to {client}"), after, duration),
                4 => self.add_for(&format!("freeze {server}"), after, duration),
                _ => self.add_for(&format!("stop {server}"), after, duration),
            }
            after += self.rng.below(&[500, 4_000]);
        }
    }

    /// Partitions the first client from each server in turn. Just before each partition heals, the
    /// second client leaves a vote on that server that it can't release.
    fn changing_majorities(&mut self) {
        let mut after = 0;
        for server in 1..=3 {
            // The first client's vote must expire during the partition.
            let ttl = self.workload.ttls.iter().copied().max().unwrap_or_default().min(10_000);
            let duration = ttl + self.rng.in_range(1_000..4_000);
            self.add_for(&format!("cut between client 1 and server {server}"), after, duration);
            after += duration;

            let fault =
                format!("cut from client 2 to server {server} for 6s at acquire of client 2");
            let delay = self.deployment.latency.as_micros();
            self.lines.push(format!("{fault} from {}ms plus {delay}us", self.from + after - 2_000));
        }
        self.end += 6_000;
    }

    /// Loses a response and delays the retry, so that others can use the key in between.
    fn lose_response_with_delay(&mut self, call: &str, after: u32) {
        let client = self.pick_client();
        let duration = 50 + self.rng.below(&[400]);
        let trigger = format!("at {call} of {client} from {}ms", self.from + after);
        self.lines.push(format!("cut from servers to {client} for {duration}ms {trigger}"));
        self.lines.push(format!("disconnect {client} {trigger} plus {duration}ms"));
    }

    /// Blocks a caller just after it has sent an acquire, so that it reads its grant late.
    pub(super) fn block_a_caller(&mut self, client: &str, after: u32, duration: u32) {
        let from = self.from + after;
        self.lines.push(format!(
            "block {client} for {duration}ms at acquire of {client} from {from}ms plus 50us"
        ));
        self.end = self.end.max(after + duration);
    }

    /// Delays all holders and witnesses, so that a new process reaches the server first.
    pub(super) fn delay_everybody(&mut self, at: u32, back: u32) {
        let newcomer = self.rng.in_range(1..self.deployment.clients + 1);
        for client in (1..=self.deployment.clients).filter(|client| *client != newcomer) {
            let fault = self.rng.pick(&["pause", "isolate"]);
            let delay = self.rng.below(&[2_000, 5_000, 13_000]);
            // The first client is always busy, so the others have something to reclaim for it.
            let delay = delay + if client == 1 { self.rng.pick(&[0, 9_000]) } else { 0 };
            self.add_for(&format!("{fault} client {client}"), at, back - at + delay + 500);
        }

        self.add_for(&format!("crash client {newcomer}"), at, back - at + 10);
    }

    /// Restarts a client. The new process knows no leases, and may be the first to reach the
    /// server.
    pub(super) fn restart_client(&mut self, client: &str, starts_at: u32) {
        let crashes_at = self.rng.in_range(0..starts_at + 1);
        self.add_for(&format!("crash {client}"), crashes_at, starts_at - crashes_at);
    }
}
