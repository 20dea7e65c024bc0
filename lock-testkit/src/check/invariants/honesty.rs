//! G8: an outcome says what happened.

use super::facts::{Facts, may_grant, timed_out};
use super::ownership::{before, succeeds};
use super::{Broken, Guarantee, Invariant};
use crate::check::places::earliest_deadline;
use crate::history::Operation;

pub(super) const INVARIANT: Invariant = Invariant {
    guarantee: Guarantee::G8,
    name: "honest outcomes",
    promise: "a failed acquire holds no lease, and a wait does not time out early",
    find,
};

fn find(facts: &Facts<'_>) -> Vec<Broken> {
    let mut broken: Vec<Broken> =
        facts.history.operations().iter().filter_map(|op| gave_up_early(facts, op)).collect();
    for ((key, lease), ops) in &facts.by_lease {
        for op in ops.iter().filter(|op| succeeds(op)) {
            let asked: Vec<&&Operation> = ops
                .iter()
                .filter(|other| other.call.request().is_some() && before(other, op))
                .collect();
            let refused = |acquire: &&&Operation| {
                let over = acquire.returned_at().is_some_and(|at| at.index < op.invoked.index);
                // A waiting acquire may have had a lease, and lost it before it returned.
                let denied = !may_grant(acquire) && (over || !acquire.call.waits());
                denied || timed_out(acquire) && over
            };
            if asked.is_empty() || !asked.iter().all(refused) {
                continue;
            }
            let name = op.call.name();
            broken.push(Broken {
                guarantee: Guarantee::G8,
                sentence: format!(
                    "invented outcome: {name} of {lease} on {key:?} succeeded, but no earlier acquire of that lease returned a grant"
                ),
                key: key.to_string(),
                operations: asked.iter().map(|asked| asked.id).chain([op.id]).collect(),
            });
        }
    }
    broken
}

/// A wait that timed out before its deadline.
fn gave_up_early(facts: &Facts<'_>, op: &Operation) -> Option<Broken> {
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
