//! Matches the events of a run against the triggers of its fault plan.

use std::time::Duration;

use crate::harness::sim::plan::{Action, Change, Fault, FaultPlan, Operation, Point, Trigger, Who};

/// The faults of a plan, each with a countdown of the matching events until it fires.
#[derive(Debug)]
pub(in crate::harness::sim) struct Triggers {
    faults: Vec<PlannedFault>,
    /// How many faults are still waiting for an event.
    waiting: usize,
}

#[derive(Debug)]
struct PlannedFault {
    line: Fault,
    /// Events before this time are ignored.
    from: Duration,
    /// How many more matching events it takes to fire. Zero for a fault with a fixed time.
    remaining: u32,
    /// Whether the fault has fired and found a target.
    was_injected: bool,
}

/// An event that can trigger faults.
#[derive(Clone, Copy, Debug)]
pub(in crate::harness::sim) enum TriggerEvent<'a> {
    Grant,
    Message(Operation),
    Point(&'a Point, Sends),
}

/// What a client sends at a point, which decides the message faults that can apply. Every variant
/// from `ReliableAccess` onwards can be delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::harness::sim) enum Sends {
    Nothing,
    /// A store access that can be delayed, but not lost.
    ReliableAccess,
    /// A store access whose request or response can be lost.
    FallibleAccess,
    /// A user's request to the client's service.
    UserRequest,
}

impl Triggers {
    pub(in crate::harness::sim) fn new(plan: &FaultPlan, ttl: Duration) -> Self {
        let remaining = |line: &Fault| match &line.when {
            Trigger::At(_) => 0,
            Trigger::Grant { nth, .. }
            | Trigger::Message { nth, .. }
            | Trigger::Point { nth, .. } => (*nth).max(1),
        };
        let arm = |line: Fault| {
            let was_injected = matches!(line.what, Action::Only(_));
            let remaining = remaining(&line);
            let from = line.from.of(ttl);
            PlannedFault { line, from, remaining, was_injected }
        };

        let faults: Vec<_> = plan.faults.iter().cloned().map(arm).collect();
        let waiting = faults.iter().filter(|planned| planned.remaining > 0).count();
        Self { faults, waiting }
    }

    /// Returns the time and index of each fault that has a fixed time.
    pub(in crate::harness::sim) fn timed(&self, ttl: Duration) -> Vec<(Duration, usize)> {
        let at = |(index, planned): (usize, &PlannedFault)| match planned.line.when {
            Trigger::At(span)
                if !planned.is_message_fault()
                    && !matches!(planned.line.what, Action::Only(_) | Action::Start(_)) =>
            {
                Some((span.of(ttl) + planned.line.plus.of(ttl), index))
            }
            _ => None,
        };
        self.faults.iter().enumerate().filter_map(at).collect()
    }

    /// Returns the latest time among the `start` lines for exactly `who`, and marks them as
    /// injected.
    pub(in crate::harness::sim) fn start_of(&mut self, who: Who, ttl: Duration) -> Duration {
        let mut latest = Duration::ZERO;
        for planned in
            self.faults.iter_mut().filter(|planned| planned.line.what == Action::Start(who))
        {
            if let Trigger::At(span) = planned.line.when {
                planned.was_injected = true;
                latest = latest.max(span.of(ttl));
            }
        }
        latest
    }

    pub(in crate::harness::sim) fn has_shutdowns(&self) -> bool {
        self.faults.iter().any(|planned| matches!(planned.line.what, Action::ShutDown(..)))
    }

    /// Returns the faults that never fired or found no target.
    pub(in crate::harness::sim) fn missed(&self) -> Vec<Fault> {
        let missed = self.faults.iter().filter(|planned| !planned.was_injected);
        missed.map(|planned| planned.line.clone()).collect()
    }

    pub(in crate::harness::sim) fn line(&self, index: usize) -> Option<&Fault> {
        self.faults.get(index).map(|planned| &planned.line)
    }

    pub(in crate::harness::sim) fn mark_injected(&mut self, index: usize) {
        if let Some(planned) = self.faults.get_mut(index) {
            planned.was_injected = true;
        }
    }

    /// Counts an event of `client` at time `at`, and returns the indices of the faults that it
    /// fires.
    pub(in crate::harness::sim) fn fire(
        &mut self,
        event: TriggerEvent<'_>,
        client: u32,
        at: Duration,
    ) -> Vec<usize> {
        let mut due = Vec::new();
        if self.waiting == 0 {
            return due;
        }

        for (index, planned) in self.faults.iter_mut().enumerate() {
            if planned.remaining > 0 && at >= planned.from && planned.waits_for(event, client) {
                planned.remaining -= 1;
                if planned.remaining == 0 {
                    due.push(index);
                }
            }
        }

        self.waiting -= due.len();
        due
    }
}

impl PlannedFault {
    fn is_message_fault(&self) -> bool {
        self.line.what.change().is_some()
    }

    fn waits_for(&self, event: TriggerEvent<'_>, client: u32) -> bool {
        let (only_client, is_match) = match (&self.line.when, event) {
            (Trigger::Grant { client, .. }, TriggerEvent::Grant) => {
                (client, !self.is_message_fault())
            }
            (Trigger::Message { operation, client, .. }, TriggerEvent::Message(sent)) => {
                (client, operation.covers(sent))
            }
            (Trigger::Point { point, client, .. }, TriggerEvent::Point(reached, sends)) => {
                let fits = match (&self.line.what, self.line.what.change()) {
                    (Action::Overlap(_) | Action::Cancel(_), _) if sends == Sends::UserRequest => {
                        true
                    }
                    (_, Some((_, Change::Delay(_)))) => sends >= Sends::ReliableAccess,
                    (_, Some((_, Change::Lose))) => sends == Sends::FallibleAccess,
                    (_, change) => change.is_none(),
                };
                (client, point == reached && fits)
            }
            _ => return false,
        };

        is_match && only_client.is_none_or(|only| only == client)
    }
}
