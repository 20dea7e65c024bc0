//! Decides which faults of the plan are due.

use std::time::Duration;

use super::plan::{Action, Change, Fault, FaultPlan, Leg, Line, Operation, SENDING, Trigger, What};

/// A fault plan, with the number of occasions that each fault still waits for.
#[derive(Debug)]
pub(super) struct Armed {
    faults: Vec<Aimed>,
    /// How many faults still wait for an occasion, not for a time.
    waiting: usize,
}

/// A fault of the plan, and whether it has happened.
#[derive(Debug)]
struct Aimed {
    fault: Fault,
    line: Line,
    /// From when occasions count.
    from: Duration,
    /// How many occasions are left until the fault happens.
    left: u32,
    /// Whether the fault has happened, and struck a client or the server.
    struck: bool,
}

/// An event that faults can be aimed at.
#[derive(Clone, Copy, Debug)]
pub(super) enum Occasion<'a> {
    Grant,
    Message(Operation),
    Point {
        name: &'a str,
        sends: Sends,
    },
    /// A client is about to send the access of this name.
    Sending(&'a str),
}

/// What a client sends from a point, and whether it can get lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sends {
    Nothing,
    /// A request that is always answered, though perhaps late.
    Surely,
    /// A request that can get lost, or whose answer can.
    Unsurely,
    /// A user's request to the client's service.
    ToTheService,
}

impl Armed {
    pub(super) fn new(plan: &FaultPlan, ttl: Duration) -> Self {
        let left = |line: &Line| match &line.when {
            Trigger::At(_) => 0,
            Trigger::Grant { nth, .. }
            | Trigger::Message { nth, .. }
            | Trigger::Point { nth, .. } => (*nth).max(1),
        };
        let aim = |fault: &Fault| {
            let struck = fault.client_limit().is_some();
            let line = fault.line();
            let (left, from) = (if struck { 0 } else { left(&line) }, line.from.of(ttl));
            Aimed { fault: fault.clone(), line, from, left, struck }
        };
        let faults: Vec<_> = plan.faults.iter().map(aim).collect();
        let waiting = faults.iter().filter(|aimed| aimed.left > 0).count();
        Self { faults, waiting }
    }

    /// The faults that happen at a fixed time: the time and the index of each.
    pub(super) fn timed(&self, ttl: Duration) -> Vec<(Duration, usize)> {
        let at = |(place, aimed): (usize, &Aimed)| match aimed.line.when {
            Trigger::At(span) if !aimed.is_of_message() => {
                Some((span.of(ttl) + aimed.line.plus.of(ttl), place))
            }
            _ => None,
        };
        self.faults.iter().enumerate().filter_map(at).collect()
    }

    /// The faults that never happened, or struck nobody.
    pub(super) fn missed(&self) -> Vec<Fault> {
        let missed = self.faults.iter().filter(|aimed| !aimed.struck);
        missed.map(|aimed| aimed.fault.clone()).collect()
    }

    pub(super) fn fault(&self, place: usize) -> Option<(&Fault, &Line)> {
        self.faults.get(place).map(|aimed| (&aimed.fault, &aimed.line))
    }

    /// Records that the fault at index `place` struck somebody.
    pub(super) fn struck(&mut self, place: usize) {
        if let Some(aimed) = self.faults.get_mut(place) {
            aimed.struck = true;
        }
    }

    /// The indices of the faults that happen on this occasion, which comes `at` this time.
    pub(super) fn due(&mut self, occasion: Occasion<'_>, client: u32, at: Duration) -> Vec<usize> {
        let mut due = Vec::new();
        if self.waiting == 0 {
            return due;
        }
        for (place, aimed) in self.faults.iter_mut().enumerate() {
            if aimed.left > 0 && at >= aimed.from && aimed.waits_for(occasion, client) {
                aimed.left -= 1;
                if aimed.left == 0 {
                    due.push(place);
                }
            }
        }
        self.waiting -= due.len();
        due
    }
}

impl Aimed {
    fn is_of_message(&self) -> bool {
        matches!(self.line.what, What::Action(Action::Message { .. }))
    }

    fn waits_for(&self, occasion: Occasion<'_>, client: u32) -> bool {
        let client_fits = |of: &Option<u32>| of.is_none_or(|of| of == client);
        let (of, same) = match (&self.line.when, occasion) {
            (Trigger::Grant { client, .. }, Occasion::Grant) => (client, !self.is_of_message()),
            (Trigger::Message { operation, client, .. }, Occasion::Message(sent)) => {
                (client, operation.covers(sent))
            }
            (Trigger::Point { name, client, .. }, Occasion::Point { name: at, sends }) => {
                let What::Action(action) = self.line.what else {
                    return name == at && client_fits(client);
                };
                let fits = match action {
                    Action::Message { change: Change::Delay(_), .. } => sends >= Sends::Surely,
                    Action::Message {
                        leg: Leg::Reply,
                        change: Change::Lose | Change::Reorder(_) | Change::Duplicate(_),
                    } if sends == Sends::ToTheService => true,
                    Action::Message { change: Change::Lose, .. } => sends == Sends::Unsurely,
                    Action::Message { .. } => false,
                    _ => true,
                };
                (client, name == at && fits)
            }
            (Trigger::Point { name, client, .. }, Occasion::Sending(access)) => {
                (client, name.strip_prefix(SENDING) == Some(access) && !self.is_of_message())
            }
            _ => return false,
        };
        same && client_fits(of)
    }
}
