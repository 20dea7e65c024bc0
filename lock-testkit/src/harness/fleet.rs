//! Which clients the runs of a seed have, and when they start.

use std::time::Duration;

use super::Harness;
use crate::{
    generate::mix,
    sim::{FaultPlan, Line, LineTrigger, Span, Who},
};

/// About as long as a short request takes.
const SHORT_REQUEST_TIME: Duration = Duration::from_millis(50);

#[derive(Clone, Debug)]
pub(super) struct Fleet {
    pub(super) clients: u32,
    /// When the servers grant, and the first client starts.
    pub(super) beginning: Duration,
    ttl: Duration,
    /// All this as lines of a plan, so that a case repeats it.
    lines: Vec<Line>,
    late_starts: Vec<Line>,
}

impl Fleet {
    pub(super) fn of<S>(harness: &Harness<S>, seed: u64, beginning: Duration) -> Self {
        let clients = clients_of(harness, seed);
        let ttl = harness.sim.lease_ttl();

        let mut lines = Vec::new();
        lines.extend((!beginning.is_zero()).then(|| Line::start(Who::Clients, beginning)));
        lines.extend((clients < harness.clients).then(|| Line::only(clients)));

        // Clients that start together contend most. Those that don't have timers with different
        // phases, and start in the middle of another's work.
        let spread = match seed % 8 {
            1 => ttl,
            5 => ttl * 3,
            6 => SHORT_REQUEST_TIME.min(ttl),
            _ => Duration::ZERO,
        };
        let spread = spread.min(harness.sim.phase_lengths().stormy / 10);

        let mut late_starts = Vec::new();
        if !spread.is_zero() {
            // Client 1 stays the first, since a test may have it prepare things for the others.
            late_starts.extend((2..=clients).map(|client| {
                let percent = u32::try_from(mix(mix(seed) ^ u64::from(client)) % 100).unwrap_or(0);
                Line::start(Who::Client(client), beginning + spread * (percent + 1) / 100)
            }));
        }

        Self { clients, beginning, ttl, lines, late_starts }
    }

    /// The same clients without late starts. `None` if they have none.
    pub(super) fn starting_together(&self) -> Option<Self> {
        (!self.late_starts.is_empty()).then(|| Self { late_starts: Vec::new(), ..self.clone() })
    }

    /// The plan of this fleet with these lines, whose times count from its beginning.
    pub(super) fn plan(&self, mut lines: Vec<Line>) -> FaultPlan {
        for line in &mut lines {
            if let LineTrigger::At(span) = &mut line.when
                && !self.beginning.is_zero()
            {
                *span = Span::Time((self.beginning + span.of(self.ttl)).min(Span::LONGEST));
            }
        }
        FaultPlan::of(self.lines.iter().chain(&self.late_starts).cloned().chain(lines))
    }
}

/// How many clients a seed has. In a quarter of the seeds there are fewer than the setting, and in
/// half of those there is one: nobody can then make up for a client that has given up.
fn clients_of<S>(harness: &Harness<S>, seed: u64) -> u32 {
    let most = harness.clients;
    let others = u64::from(most.saturating_sub(2).max(1));
    match seed % 8 {
        _ if harness.faults == 0 || most == 1 => most,
        3 => 1,
        7 => u32::try_from(2 + mix(seed) % others).map_or(1, |clients| clients.min(most - 1)),
        _ => most,
    }
}
