//! Reduces a history to the few operations that contradict each other, by delta debugging.
//!
//! Simply deleting operations could create a violation: without a grant, the contention that it
//! caused looks invented. Each step therefore only [relaxes](relax) the history, and is kept only
//! if the original violation remains.
//!
//! Conflicting operations are usually close in time, so the search starts with the most recent
//! ones. Each check only reads what is left of the history.

mod relax;

use std::collections::BTreeSet;

use self::relax::{Reduced, Unit};
use crate::history::{
    History, Impasse, Limits, OpId, Operation, Options, Outcome, Verdict, checker::lock::check,
};

/// The number of configurations that all checks of one reduction may explore together, and
/// also the number of operations that it may copy.
const BASE_BUDGET: u64 = 4_000_000;
/// The additional budget for each operation of the history.
const BUDGET_PER_OPERATION: u64 = 200;

/// The number of most recent [units](Unit) that are tried first.
const INITIAL_SUFFIX: usize = 64;

/// A small set of operations that is enough to show a violation.
///
/// The work to find it is limited, so a large one may include operations that are not needed.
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

/// Reduces a history for as long as it still has the violation that its check found at `impasse`.
#[must_use]
pub(super) fn core(history: &History, options: &Options, impasse: &Impasse) -> Core {
    let mut shrinker = Shrinker::new(history, options, impasse);
    let units = shrinker.trim_to_recent();
    shrinker.relax_chunks(units);
    shrinker.finish(history)
}

/// The state of a reduction.
struct Shrinker {
    /// The smallest history so far that still fails.
    reduced: Reduced,
    options: Options,
    /// The operation at which the check of the whole history failed.
    culprit: OpId,
    impasse: Impasse,
    /// The number of configurations that may still be explored.
    budget: u64,
    /// The number of operations that may still be copied.
    copies: u64,
}

impl Shrinker {
    fn new(history: &History, options: &Options, impasse: &Impasse) -> Self {
        let budget = BASE_BUDGET + BUDGET_PER_OPERATION * history.len() as u64;
        Self {
            reduced: Reduced::all(history, options.slack),
            options: *options,
            culprit: impasse.op,
            impasse: impasse.clone(),
            budget,
            copies: budget,
        }
    }

    /// Removes the operations on other keys or after the impasse, and then as many early units as
    /// possible. Returns the units that are left.
    fn trim_to_recent(&mut self) -> Vec<Unit> {
        let end = self.reduced.history().get(self.impasse.op).and_then(Operation::returned_at);
        let failed_keys: BTreeSet<&str> = self.impasse.keys.iter().map(String::as_str).collect();
        let is_relevant = |op: &Operation| {
            let shares_key = op.call.keys().iter().any(|key| failed_keys.contains(&**key));
            shares_key && end.is_none_or(|end| op.invoked.index <= end.index)
        };
        let relevant = self.reduced.filter(is_relevant);
        let units = relevant.units();

        let mut suffix_len = INITIAL_SUFFIX;
        while suffix_len < units.len() {
            let (before, after) = units.split_at(units.len() - suffix_len);
            if self.try_reduction(relevant.without(before)) {
                return after.to_vec();
            }
            suffix_len *= 8;
        }

        self.try_reduction(relevant);
        self.reduced.units()
    }

    /// Tries to relax ever smaller chunks of units, until no single unit can be relaxed or the
    /// budget is spent.
    fn relax_chunks(&mut self, mut units: Vec<Unit>) {
        let mut size = units.len();
        while size > 0 {
            let mut needed = Vec::new();
            let mut shrunk = false;
            for chunk in units.chunks(size) {
                if self.budget == 0 || self.copies == 0 {
                    return;
                }

                if self.try_reduction(self.reduced.without(chunk)) {
                    shrunk = true;
                } else {
                    needed.extend_from_slice(chunk);
                }
            }

            units = needed;
            size = if shrunk && size == 1 { 1 } else { size / 2 };
            size = size.min(units.len());
        }
    }

    /// Continues with `reduced` if it still has the violation. Returns whether it does.
    fn try_reduction(&mut self, reduced: Reduced) -> bool {
        let limits = Limits {
            explored: self.budget.min(self.options.limits.explored),
            ..self.options.limits
        };
        let checked = check(reduced.history(), &Options { limits, ..self.options });
        self.budget = self.budget.saturating_sub(checked.explored);
        self.copies = self.copies.saturating_sub(self.reduced.history().len() as u64);

        let Verdict::Violation(mut impasse) = checked.verdict else { return false };
        if !self.is_same_violation(&reduced, impasse.op) {
            return false;
        }

        impasse.op = reduced.original_id(impasse.op);
        self.impasse = *impasse;
        self.reduced = reduced;
        true
    }

    /// Whether a reduced history, which fails at `failed`, still shows the original violation.
    ///
    /// Any other failure may be an artifact. For example, a slow call may be explained by a grant
    /// that was cut off, or a timeout by a quarantine whose evidence was dropped.
    fn is_same_violation(&self, reduced: &Reduced, failed: OpId) -> bool {
        let operations = reduced.history().operations();
        let Some(culprit) = operations.iter().find(|op| reduced.original_id(op.id) == self.culprit)
        else {
            return false;
        };

        // If the culprit's token is too small, the check can already fail at an earlier grant.
        let failed = &operations[failed.0];
        let is_earlier_grant = matches!(failed.outcome(), Some(Outcome::Granted { .. }))
            && failed.returned_at() < culprit.returned_at();
        failed.id == culprit.id || is_earlier_grant
    }

    fn finish(self, whole: &History) -> Core {
        let has_outcome = |op: &&Operation| !op.is_unknown() && !op.is_void();
        let history = self.reduced.history().clone();
        let operations: Vec<OpId> = history
            .operations()
            .iter()
            .filter(has_outcome)
            .map(|op| self.reduced.original_id(op.id))
            .collect();

        let relaxed = whole.len() - operations.len();
        Core { operations, relaxed, impasse: self.impasse, history }
    }
}

#[cfg(test)]
mod tests;
