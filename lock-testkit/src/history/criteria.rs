//! Checks the history of a run for linearizability and liveness, and describes the result.

use std::fmt;

use crate::{
    escape::escape_controls,
    execute::Stuck,
    history::{
        History, Impasse, LimitReached, Operation, Options, Replay, Report, Verdict,
        checker::{
            invariants::{Bounds, Broken, broken},
            lock,
        },
    },
};

/// The history of one run of a program, and the result of checking it.
#[derive(Clone, Debug)]
pub struct CheckedRun {
    /// The recorded calls and responses.
    pub history: History,
    /// Why the run did not pass, or `None` if it did.
    ///
    /// A finding displays as a one-line explanation. Its `is_violation()` method returns `false` if
    /// the checker merely reached its limits.
    pub finding: Option<Finding>,
}

/// The reason why a run did not pass.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Finding {
    /// The history is not linearizable.
    Violation(Box<Impasse>),
    /// The history is linearizable, but violates another guarantee, such as liveness.
    Broken(Box<Broken>),
    /// The checker reached a limit before it had a verdict. The backend may be correct.
    Undecided(LimitReached),
    /// Some clients never finished.
    Stuck(Stuck),
}

/// The settings with which the history of a program is checked.
#[derive(Clone, Copy, Debug, Default)]
pub struct Criteria {
    /// The options of the linearizability checker.
    pub options: Options,
    /// The liveness bound: how long a waiter may wait for a free key. By default it is unset.
    pub bounds: Bounds,
}

impl Criteria {
    /// Checks `history` for linearizability, and then against the invariants. Liveness is checked
    /// only if it has a [bound](Self::bounds).
    ///
    /// A history from a real server does not show when a waiter joined the queue, so that is
    /// [inferred from inspections](History::with_seen_waiters).
    #[must_use]
    pub fn judge(&self, history: History) -> CheckedRun {
        let is_real_time = !self.options.slack.is_exact();
        let history = if is_real_time { history.with_seen_waiters() } else { history };

        let finding = match lock::check(&history, &self.options).verdict {
            Verdict::Violation(impasse) => Some(Finding::Violation(impasse)),
            Verdict::Unknown(reached) => Some(Finding::Undecided(reached)),
            Verdict::Ok => self.violated_invariant(&history).map(Finding::Broken),
        };
        CheckedRun { history, finding }
    }

    /// Returns the first violated invariant. Linearizability implies all of them except liveness,
    /// but the others are checked too, in case the checker has a bug.
    fn violated_invariant(&self, history: &History) -> Option<Box<Broken>> {
        // If the effect of an operation is unknown, it is also unknown when a key was free.
        let has_unknown = history.operations().iter().any(Operation::is_unknown);
        let bounds = if has_unknown { Bounds::default() } else { self.bounds };
        broken(history, &self.options, bounds).into_iter().next().map(Box::new)
    }

    /// Formats the full report for a run that was checked with these criteria.
    #[must_use]
    pub fn report(&self, ran: &CheckedRun, replay: Replay) -> String {
        let checked = lock::check(&ran.history, &self.options);
        let report = Report::new(&ran.history, &self.options, &checked, replay);

        match &ran.finding {
            // The linearizability report does not cover these findings.
            Some(finding @ (Finding::Broken(_) | Finding::Stuck(_))) => {
                format!("{finding}\n\nthe separate check for linearizability:\n{report}")
            }
            _ => report.to_string(),
        }
    }
}

impl Finding {
    /// Returns the name of the check that produced this finding.
    #[must_use]
    pub fn check(&self) -> String {
        match self {
            Self::Violation(_) => "lock checker".to_owned(),
            Self::Broken(broken) => format!("invariant {:?}", broken.guarantee),
            Self::Undecided(_) => "nothing".to_owned(),
            Self::Stuck(_) => "run that never ends".to_owned(),
        }
    }

    /// Returns whether the backend is at fault, as opposed to the checker having reached a limit.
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
                let keys = escape_controls(&keys.join(", "));
                write!(f, "operation {} on {keys} at {at_us} µs", op.0)?;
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
