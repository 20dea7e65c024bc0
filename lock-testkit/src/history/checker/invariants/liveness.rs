//! G7, liveness: a free key is granted to a waiter within a time bound.

use super::facts::{Facts, Occupancy};
use super::{Broken, Guarantee, Invariant};
use crate::history::{Operation, Outcome};

pub(super) const INVARIANT: Invariant = Invariant {
    guarantee: Guarantee::G7,
    name: "liveness",
    promise: "when a key becomes free, a live waiter is granted within the bound",
    find,
};

fn find(facts: &Facts<'_>) -> Vec<Broken> {
    // During a quarantine, the server does not grant free keys.
    let bound = facts.bounds.wake_within_ns.filter(|_| !facts.history.in_quarantine());
    let Some(bound) = bound else { return Vec::new() };

    let waits = facts.history.operations().iter().filter(|op| op.call.waits() && !op.is_unknown());
    waits.filter_map(|op| kept_waiting(facts, op, bound)).collect()
}

/// Reports a waiter that kept waiting for longer than `bound` while its key was certainly free.
fn kept_waiting(facts: &Facts<'_>, op: &Operation, bound: u64) -> Option<Broken> {
    let [key] = op.call.keys() else { return None };
    let returned = op.returned_at()?.at_ns;
    let occupancies = facts.occupancies.get(key).map_or(&[][..], Vec::as_slice);
    let token = match op.outcome() {
        Some(Outcome::Granted { token, .. }) => Some(*token),
        _ => None,
    };

    // A lease with a greater token was granted later, so it cannot have blocked this waiter.
    let granted_later = |occupancy: &&Occupancy| {
        token.is_some_and(|own| occupancy.token.is_some_and(|other| other > own))
    };

    // Find the first gap between possible holders that is longer than the bound.
    let mut free_since = op.enqueued.unwrap_or(op.invoked).at_ns;
    let mut last_holder: Option<&Occupancy> = None;
    for occupancy in
        occupancies.iter().filter(|occupancy| occupancy.op != op.id && !granted_later(occupancy))
    {
        if occupancy.from > free_since.saturating_add(bound) {
            break;
        }
        if occupancy.until > free_since {
            free_since = occupancy.until;
            last_holder = Some(occupancy);
        }
    }
    if returned <= free_since.saturating_add(bound) {
        return None;
    }

    let client = &op.client;
    Some(Broken {
        guarantee: Guarantee::G7,
        sentence: format!(
            "lost wake-up: {key:?} was certainly free from {free_since} ns on, but {client} waited until {returned} ns"
        ),
        key: key.to_string(),
        operations: last_holder.map(|occupancy| occupancy.op).into_iter().chain([op.id]).collect(),
    })
}
