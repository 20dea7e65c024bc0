//! The few operations that contradict each other.
//!
//! Operations are never just deleted, because that can make a sound history wrong: without the
//! grant, the refusals beside it look invented. Each step here only [relaxes](relax) the history,
//! which never makes a sound one wrong. So what is still wrong in the end is wrong whatever the
//! other operations did.
//!
//! Operations that contradict each other are mostly close in time, so the search begins with the
//! last ones. Each of its checks reads only what is left of the history.

mod relax;

use self::relax::{Left, Unit};
use crate::check::Limits;
use crate::check::lock::{Impasse, Options, Verdict, check};
use crate::history::{History, OpId, Operation, Outcome};

/// How many configurations all checks of the search together may make: `SHORT`, and `OPERATION` for
/// each operation.
const SHORT: u64 = 16_000_000;
const OPERATION: u64 = 200;

/// With how many of the last [units](Unit) the search begins.
const LAST: usize = 64;

/// A small set of operations that is enough to show a violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Core {
    /// The operations in order of invocation, by their ids in the whole history.
    pub operations: Vec<OpId>,
    /// The number of other operations in the whole history.
    pub relaxed: usize,
    /// The point at which the check of the reduced history failed. Its operation id refers to the
    /// whole history, but its states lack the leases that were removed.
    pub impasse: Impasse,
    /// The reduced history, in which the operations have new ids.
    pub history: History,
}

/// Relaxes a wrong history as far as it stays wrong. `impasse` is where its check ended.
#[must_use]
pub fn core(history: &History, options: &Options, impasse: &Impasse) -> Core {
    let mut shrink = Shrink::new(history, options, impasse);
    let units = shrink.look_back();
    shrink.relax_chunks(units);
    shrink.finish(history)
}

/// The search for the core.
struct Shrink {
    /// What is left of the history. It is still wrong.
    left: Left,
    options: Options,
    /// The operation at which the check of the whole history failed.
    culprit: OpId,
    impasse: Impasse,
    /// Configurations that may still be made.
    budget: u64,
}

impl Shrink {
    fn new(history: &History, options: &Options, impasse: &Impasse) -> Self {
        Self {
            left: Left::all(history, options.slack),
            options: *options,
            culprit: impasse.op,
            impasse: impasse.clone(),
            budget: SHORT + OPERATION * history.len() as u64,
        }
    }

    /// Leaves out operations on other keys or after the impasse, and then as many early units as
    /// possible. Returns the units that may still be relaxed.
    fn look_back(&mut self) -> Vec<Unit> {
        let end = self.left.history().get(self.impasse.op).and_then(Operation::returned_at);
        let matters = |op: &Operation| {
            let here =
                op.call.keys().iter().any(|key| self.impasse.keys.iter().any(|its| **its == **key));
            here && end.is_none_or(|end| op.invoked.index <= end.index)
        };
        let near = self.left.filter(matters);
        let units = near.units();
        let mut last = LAST;
        while last < units.len() {
            let (before, after) = units.split_at(units.len() - last);
            if self.take(near.without(before)) {
                return after.to_vec();
            }
            last *= 8;
        }
        self.take(near);
        self.left.units()
    }

    /// Relaxes ever smaller runs of units, as long as the history stays wrong.
    fn relax_chunks(&mut self, mut units: Vec<Unit>) {
        let mut size = units.len();
        while size > 0 {
            let mut left = Vec::new();
            let mut shrunk = false;
            for chunk in units.chunks(size) {
                if self.take(self.left.without(chunk)) {
                    shrunk = true;
                } else {
                    left.extend_from_slice(chunk);
                }
            }
            units = left;
            size = if shrunk && size == 1 { 1 } else { size / 2 };
            size = size.min(units.len());
        }
    }

    /// Continues with `left` if it still has the violation. Returns whether it does.
    fn take(&mut self, left: Left) -> bool {
        let limits = Limits {
            explored: self.budget.min(self.options.limits.explored),
            ..self.options.limits
        };
        let checked = check(left.history(), &Options { limits, ..self.options });
        self.budget = self.budget.saturating_sub(checked.explored);
        let Verdict::Violation(mut impasse) = checked.verdict else { return false };
        if !self.is_same_violation(&left, impasse.op) {
            return false;
        }

        impasse.op = left.number(impasse.op);
        self.impasse = *impasse;
        self.left = left;
        true
    }

    /// Whether the failure of a reduced history at its operation `failed` is the original violation.
    ///
    /// Any other failure may be an artifact. For example, a slow call may be explained by a grant
    /// that was cut off, or a timeout by a quarantine whose evidence was dropped.
    fn is_same_violation(&self, left: &Left, failed: OpId) -> bool {
        let operations = left.history().operations();
        let Some(culprit) = operations.iter().find(|op| left.number(op.id) == self.culprit) else {
            return false;
        };

        // If the culprit's token is too small, the check can already fail at an earlier grant.
        let failed = &operations[failed.0];
        let is_earlier_grant = matches!(failed.outcome(), Some(Outcome::Granted { .. }))
            && failed.returned_at() < culprit.returned_at();
        failed.id == culprit.id || is_earlier_grant
    }

    fn finish(self, whole: &History) -> Core {
        let says = |op: &&Operation| !op.is_unknown() && !op.is_void();
        let history = self.left.history().clone();
        let operations: Vec<OpId> =
            history.operations().iter().filter(says).map(|op| self.left.number(op.id)).collect();
        let relaxed = whole.len() - operations.len();
        Core { operations, relaxed, impasse: self.impasse, history }
    }
}

#[cfg(test)]
mod tests;
