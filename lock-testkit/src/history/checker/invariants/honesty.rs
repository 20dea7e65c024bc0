//! G8, honest errors: a failed acquire holds nothing, and a wait lasts until its deadline.

use super::facts::{Facts, may_grant, timed_out};
use super::ownership::{may_precede, succeeded_as_holder};
use super::{Broken, Guarantee, Invariant};
use crate::history::{Operation, checker::queue::earliest_deadline};

pub(super) const INVARIANT: Invariant = Invariant {
    guarantee: Guarantee::G8,
    name: "honest outcomes",
    promise: "a failed acquire holds no lease, and a wait does not time out early",
    find,
};

fn find(facts: &Facts<'_>) -> Vec<Broken> {
    let mut broken: Vec<Broken> =
        facts.history.operations().iter().filter_map(|op| timed_out_early(facts, op)).collect();

    for ((key, lease), ops) in &facts.by_lease {
        for op in ops.iter().filter(|op| succeeded_as_holder(op)) {
            let acquires: Vec<&Operation> = ops
                .iter()
                .copied()
                .filter(|other| other.call.request().is_some() && may_precede(other, op))
                .collect();
            if acquires.is_empty()
                || !acquires.iter().all(|acquire| holds_nothing_during(acquire, op))
            {
                continue;
            }

            let name = op.call.name();
            broken.push(Broken {
                guarantee: Guarantee::G8,
                sentence: format!(
                    "invented outcome: {name} of {lease} on {key:?} succeeded, but no earlier acquire of that lease returned a grant"
                ),
                key: key.to_string(),
                operations: acquires.iter().map(|acquire| acquire.id).chain([op.id]).collect(),
            });
        }
    }

    broken
}

/// Whether the response to `acquire` rules out that it held a lease when `op` took effect.
fn holds_nothing_during(acquire: &Operation, op: &Operation) -> bool {
    let had_returned = acquire.returned_at().is_some_and(|at| at.index < op.invoked.index);

    // A waiting acquire may have had a lease, and lost it before it returned.
    let was_rejected = !may_grant(acquire) && (had_returned || !acquire.call.waits());
    was_rejected || (timed_out(acquire) && had_returned)
}

/// Reports a wait that timed out before its deadline.
fn timed_out_early(facts: &Facts<'_>, op: &Operation) -> Option<Broken> {
    let deadline = earliest_deadline(op, facts.options.slack)?;
    let returned = op.returned_at().filter(|_| timed_out(op))?.at_ns;

    (returned < deadline).then(|| Broken {
        guarantee: Guarantee::G8,
        sentence: format!(
            "timed out early: {} waited until {returned} ns, but its deadline was not before {deadline} ns",
            op.client
        ),
        key: op.call.keys()[0].to_string(),
        operations: vec![op.id],
    })
}
