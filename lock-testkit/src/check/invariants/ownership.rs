//! G4: only a live lease can be extended or released.

use std::{collections::BTreeMap, sync::Arc};

use super::facts::{Facts, GrantedLease, may_grant};
use super::{Broken, Guarantee, Invariant};
use crate::history::{Operation, Outcome};

pub(super) const INVARIANT: Invariant = Invariant {
    guarantee: Guarantee::G4,
    name: "ownership",
    promise: "only the id that holds a lease can extend or release it",
    find,
};

fn find(facts: &Facts<'_>) -> Vec<Broken> {
    let mut broken = Vec::new();
    let mut latest: BTreeMap<(&Arc<str>, &Arc<str>), &GrantedLease<'_>> = BTreeMap::new();
    for granted in facts.granted_leases.values().flatten() {
        let last = latest.entry((granted.key, granted.lease)).or_insert(granted);
        if granted.possible_until >= last.possible_until {
            *last = granted;
        }
    }
    for ((key, lease), ops) in &facts.by_lease {
        for op in ops.iter().filter(|op| succeeds(op)) {
            let asked = ops.iter().any(|other| other.call.request().is_some() && before(other, op));
            if !asked {
                let sentence = format!(
                    "{} of {lease} on {key:?}, which had not been requested, succeeded",
                    op.call.name()
                );
                broken.push(told(sentence, key, vec![op.id]));
                continue;
            }
            let unseen =
                ops.iter().any(|other| other.is_unknown() || super::facts::timed_out(other));
            let ended = |until: u64| op.invoked.at_ns >= until;
            if let (false, Some(granted)) = (unseen, latest.get(&(*key, *lease)))
                && ended(granted.possible_until)
            {
                let until = granted.possible_until;
                let sentence = format!(
                    "late {}: {lease} on {key:?} had ended by {until} ns, but the call succeeded",
                    op.call.name()
                );
                broken.push(told(sentence, key, vec![granted.grant.id, op.id]));
            }
        }
    }
    broken
}

/// Whether an operation succeeded that only succeeds for the holder of the lease.
pub(super) fn succeeds(op: &Operation) -> bool {
    matches!(op.outcome(), Some(Outcome::Extended | Outcome::Downgraded | Outcome::Released))
}

/// Whether an acquire may have come before an operation that succeeded.
pub(super) fn before(acquire: &Operation, op: &Operation) -> bool {
    let returned = op.returned_at().map_or(usize::MAX, |stamp| stamp.index);
    acquire.invoked.index < returned && (may_grant(acquire) || acquire.outcome().is_some())
}

fn told(sentence: String, key: &str, operations: Vec<crate::history::OpId>) -> Broken {
    Broken { guarantee: Guarantee::G4, sentence, key: key.to_owned(), operations }
}
