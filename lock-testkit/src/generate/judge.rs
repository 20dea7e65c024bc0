//! The verdict on one run.

use std::fmt;

use crate::{
    check::{
        LimitReached,
        invariants::{Bounds, Broken, broken},
        lock::{self, Impasse, Options, Verdict},
    },
    execute::Stuck,
    history::{History, Operation},
    report::{Replay, Report},
};

/// A run and what is wrong with it.
#[derive(Clone, Debug)]
pub struct CheckedRun {
    /// What was recorded.
    pub history: History,
    /// What is wrong with the run, if anything.
    pub finding: Option<Finding>,
}

/// What is wrong with a run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Finding {
    /// The lock checker found no way to explain the answers.
    Violation(Box<Impasse>),
    /// The lock checker can explain every answer, but another guarantee is broken: for example, a
    /// waiter was not granted in time.
    Broken(Box<Broken>),
    /// The lock checker gave up without a verdict. That is a failure of the check, not of the
    /// backend.
    Undecided(LimitReached),
    /// Clients wait for something that never happens.
    Stuck(Stuck),
}

/// The criteria by which a history is judged.
#[derive(Clone, Copy, Debug, Default)]
pub struct Criteria {
    /// The lock checker's options.
    pub options: Options,
    /// Bounds that the lock checker does not check: how long a waiter may wait beside a free key.
    pub bounds: Bounds,
}

impl Criteria {
    /// Checks a history: first by the lock checker, then by the invariants (liveness only where a
    /// bound is set).
    ///
    /// In real time, the recording does not show when a waiter joined the queue. Instead,
    /// [inspections of the key](History::with_seen_waiters) show it.
    #[must_use]
    pub fn judge(&self, history: History) -> CheckedRun {
        let real = !self.options.slack.is_exact();
        let history = if real { history.with_seen_waiters() } else { history };
        let finding = match lock::check(&history, &self.options).verdict {
            Verdict::Violation(impasse) => Some(Finding::Violation(impasse)),
            Verdict::Unknown(reached) => Some(Finding::Undecided(reached)),
            Verdict::Ok => self.broken(&history).map(Finding::Broken),
        };
        CheckedRun { history, finding }
    }

    /// A guarantee that is broken although the lock checker can explain every answer: a waiter
    /// waited beside a free key for too long. The lock checker covers the other invariants. They
    /// are checked anyway, in case it has a bug.
    fn broken(&self, history: &History) -> Option<Box<Broken>> {
        // If the effect of an operation is unknown, it is also unknown when a key was free.
        let unknown = history.operations().iter().any(Operation::is_unknown);
        let bounds = if unknown { Bounds::default() } else { self.bounds };
        broken(history, &self.options, bounds).into_iter().next().map(Box::new)
    }

    /// The full report on a run that was judged by these criteria.
    #[must_use]
    pub fn report(&self, ran: &CheckedRun, replay: Replay) -> String {
        match &ran.finding {
            Some(finding @ (Finding::Broken(_) | Finding::Stuck(_))) => {
                let checked = lock::check(&ran.history, &self.options);
                let report = Report::new(&ran.history, &self.options, &checked, replay);
                format!("{finding}\n{report}")
            }
            _ => {
                let checked = lock::check(&ran.history, &self.options);
                Report::new(&ran.history, &self.options, &checked, replay).to_string()
            }
        }
    }
}

impl Finding {
    /// The name of the check that made this finding.
    #[must_use]
    pub fn check(&self) -> String {
        match self {
            Self::Violation(_) => "lock checker".to_owned(),
            Self::Broken(broken) => format!("invariant {:?}", broken.guarantee),
            Self::Undecided(_) => "nothing".to_owned(),
            Self::Stuck(_) => "run that never ends".to_owned(),
        }
    }

    /// Whether the backend is certainly wrong.
    #[must_use]
    pub const fn is_violation(&self) -> bool {
        !matches!(self, Self::Undecided(_))
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Violation(impasse) => {
                let Impasse { keys, op, at_ns, states, .. } = &**impasse;
                let at_us = at_ns / 1_000;
                write!(f, "operation {} on {} at {at_us} µs", op.0, keys.join(", "))?;
                f.write_str(" cannot have its outcome: ")?;
                match states.first() {
                    Some(state) => f.write_str(&state.failed),
                    None => f.write_str("no state is possible"),
                }
            }
            Self::Broken(broken) => write!(f, "{:?} {}", broken.guarantee, broken.sentence),
            Self::Undecided(reached) => write!(f, "no verdict: {reached}"),
            Self::Stuck(stuck) => write!(f, "the run never ends: {stuck}"),
        }
    }
}
