//! Decides which faults of the plan are due.

use std::time::Duration;

use super::plan::{Change, Fault, FaultPlan, Line, Operation, Point, What, When, Who};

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
    Point(&'a Point, Sends),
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
            When::At(_) => 0,
            When::Grant { nth, .. } | When::Message { nth, .. } | When::Point { nth, .. } => {
                (*nth).max(1)
            }
        };
        let aim = |fault: &Fault| {
            let line = fault.line();
            let struck = matches!(line.what, What::Only(_));
            let left = left(&line);
            let from = line.from.of(ttl);
            Aimed { fault: fault.clone(), line, from, left, struck }
        };
        let faults: Vec<_> = plan.faults.iter().map(aim).collect();
        let waiting = faults.iter().filter(|aimed| aimed.left > 0).count();
        Self { faults, waiting }
    }

    /// The faults that happen at a fixed time: the time and the index of each.
    pub(super) fn timed(&self, ttl: Duration) -> Vec<(Duration, usize)> {
        let at = |(place, aimed): (usize, &Aimed)| match aimed.line.when {
            When::At(span)
                if !aimed.is_of_message()
                    && !matches!(aimed.line.what, What::Only(_) | What::Start(_)) =>
            {
                Some((span.of(ttl) + aimed.line.plus.of(ttl), place))
            }
            _ => None,
        };
        self.faults.iter().enumerate().filter_map(at).collect()
    }

    /// The latest time that a line `start WHO` has for exactly this `who`. Such lines then count as
    /// having happened.
    pub(super) fn start_of(&mut self, who: Who, ttl: Duration) -> Duration {
        let mut latest = Duration::ZERO;
        for aimed in self.faults.iter_mut().filter(|aimed| aimed.line.what == What::Start(who)) {
            if let When::At(span) = aimed.line.when {
                aimed.struck = true;
                latest = latest.max(span.of(ttl));
            }
        }
        latest
    }

    pub(super) fn has_shutdowns(&self) -> bool {
        self.faults.iter().any(|aimed| matches!(aimed.line.what, What::ShutDown(..)))
    }

    /// The faults that never happened, or struck nobody.
    pub(super) fn missed(&self) -> Vec<Fault> {
        let missed = self.faults.iter().filter(|aimed| !aimed.struck);
        missed.map(|aimed| aimed.fault.clone()).collect()
    }

    pub(super) fn line(&self, place: usize) -> Option<&Line> {
        self.faults.get(place).map(|aimed| &aimed.line)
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
        self.line.what.change().is_some()
    }

    fn waits_for(&self, occasion: Occasion<'_>, client: u32) -> bool {
        let client_fits = |of: &Option<u32>| of.is_none_or(|of| of == client);
        let (of, same) = match (&self.line.when, occasion) {
            (When::Grant { client, .. }, Occasion::Grant) => (client, !self.is_of_message()),
            (When::Message { operation, client, .. }, Occasion::Message(sent)) => {
                (client, operation.covers(sent))
            }
            (When::Point { point, client, .. }, Occasion::Point(reached, sends)) => {
                let fits = match (&self.line.what, self.line.what.change()) {
                    (What::Overlap(_) | What::Cancel(_), _) if sends == Sends::ToTheService => true,
                    (_, Some((_, Change::Delay(_)))) => sends >= Sends::Surely,
                    (_, Some((_, Change::Lose))) => sends == Sends::Unsurely,
                    (_, change) => change.is_none(),
                };
                (client, point == reached && fits)
            }
            _ => return false,
        };
        same && client_fits(of)
    }
}
