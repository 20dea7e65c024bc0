//! G4, ownership: only a live lease can be renewed, downgraded or released.

use std::{collections::BTreeMap, sync::Arc};

use super::facts::{Facts, GrantedLease, may_grant, timed_out};
use super::{Broken, Guarantee, Invariant};
use crate::history::{OpId, Operation, Outcome};

pub(super) const INVARIANT: Invariant = Invariant {
    guarantee: Guarantee::G4,
    name: "ownership",
    promise: "only the id that holds a lease can extend or release it",
    find,
};

fn find(facts: &Facts<'_>) -> Vec<Broken> {
    // For each key and lease id, find the grant that may have lasted longest.
    let mut latest: BTreeMap<(&Arc<str>, &Arc<str>), &GrantedLease<'_>> = BTreeMap::new();
    for granted in facts.granted_leases.values().flatten() {
        let last = latest.entry((granted.key, granted.lease)).or_insert(granted);
        if granted.possible_until >= last.possible_until {
            *last = granted;
        }
    }

    let mut broken = Vec::new();
    for ((key, lease), ops) in &facts.by_lease {
        for op in ops.iter().filter(|op| succeeded_as_holder(op)) {
            let was_requested =
                ops.iter().any(|other| other.call.request().is_some() && may_precede(other, op));
            if !was_requested {
                let sentence = format!(
                    "{} of {lease} on {key:?}, which had not been requested, succeeded",
                    op.call.name()
                );
                broken.push(violation(sentence, key, vec![op.id]));
                continue;
            }

            // A grant that no response shows could have lasted longer.
            let has_unseen_effects = ops.iter().any(|other| other.is_unknown() || timed_out(other));
            if !has_unseen_effects
                && let Some(granted) = latest.get(&(*key, *lease))
                && op.invoked.at_ns >= granted.possible_until
            {
                let until = granted.possible_until;
                let sentence = format!(
                    "late {}: {lease} on {key:?} had ended by {until} ns, but the call succeeded",
                    op.call.name()
                );
                broken.push(violation(sentence, key, vec![granted.grant.id, op.id]));
            }
        }
    }

    broken
}

/// Whether an operation returned an outcome that only the holder of a lease can get.
pub(super) fn succeeded_as_holder(op: &Operation) -> bool {
    matches!(op.outcome(), Some(Outcome::Extended | Outcome::Downgraded | Outcome::Released))
}

/// Whether `acquire` may have taken effect before `op`.
pub(super) fn may_precede(acquire: &Operation, op: &Operation) -> bool {
    let returned = op.returned_at().map_or(usize::MAX, |stamp| stamp.index);
    acquire.invoked.index < returned && (may_grant(acquire) || acquire.outcome().is_some())
}

fn violation(sentence: String, key: &str, operations: Vec<OpId>) -> Broken {
    Broken { guarantee: Guarantee::G4, sentence, key: key.to_owned(), operations }
}
