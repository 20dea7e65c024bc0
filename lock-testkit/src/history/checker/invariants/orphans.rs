//! G5, no orphan: a lease that has ended neither blocks its key nor appears in an `inspect`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::facts::{Facts, Occupancy};
use super::{Broken, Guarantee, Invariant};
use crate::history::{ContentionReason, Mode, Operation, Outcome};

pub(super) const INVARIANT: Invariant = Invariant {
    guarantee: Guarantee::G5,
    name: "no orphan",
    promise: "a lease that has ended, or an abandoned request, blocks no key beyond its TTL",
    find,
};

fn find(facts: &Facts<'_>) -> Vec<Broken> {
    let holders_by_key = facts
        .occupancies
        .iter()
        .map(|(key, occupancies)| (*key, last_holders(occupancies)))
        .collect();

    let mut broken = Vec::new();
    for op in facts.history.operations() {
        broken.extend(false_contention(facts, &holders_by_key, op));
        broken.extend(stale_inspect(facts, op));
    }
    broken
}

/// Among the occupancies of a key that start by `from`, the one that may end last.
#[derive(Clone, Copy)]
struct LastHolder {
    from: u64,
    occupancy: Occupancy,
}

/// Computes the running maximum of the ends of `occupancies`, which must be sorted by start.
fn last_holders(occupancies: &[Occupancy]) -> Vec<LastHolder> {
    let mut last: Option<Occupancy> = None;
    let mut holders = Vec::with_capacity(occupancies.len());
    for occupancy in occupancies {
        let later = last.filter(|last| last.until >= occupancy.until).unwrap_or(*occupancy);
        last = Some(later);
        holders.push(LastHolder { from: occupancy.from, occupancy: later });
    }
    holders
}

/// Reports an acquire that was rejected because of a lease, although none can have been live.
fn false_contention(
    facts: &Facts<'_>,
    holders_by_key: &BTreeMap<&Arc<str>, Vec<LastHolder>>,
    op: &Operation,
) -> Option<Broken> {
    let is_contended =
        matches!(op.outcome(), Some(Outcome::Held { reason: ContentionReason::Lease }));
    let request = op.call.request()?;
    let returned = op.returned_at()?;
    let is_fresh_id =
        request.keys.iter().all(|key| facts.operations_on(key, &request.lease).len() == 1);
    let exceeds_own_limit =
        matches!(request.mode, Mode::Shared { limit: Some(limit) } if limit < request.permits);
    if exceeds_own_limit || !is_contended || !facts.options.policy.honest_reasons || !is_fresh_id {
        return None;
    }

    // Any holder that may overlap the call explains it. Otherwise, find the one that ended last.
    let mut last: Option<Occupancy> = None;
    for key in &request.keys {
        let Some(holders) = holders_by_key.get(key) else {
            continue;
        };
        let started = holders.partition_point(|holder| holder.from <= returned.at_ns);
        let Some(&LastHolder { occupancy, .. }) = holders[..started].last() else {
            continue;
        };
        if occupancy.until > op.invoked.at_ns {
            return None;
        }
        last = last.filter(|last| last.until >= occupancy.until).or(Some(occupancy));
    }

    let key = &request.keys[0];
    let last_holder = last.map_or_else(
        || "nobody had acquired it yet".to_owned(),
        |last| format!("its last possible holder was gone by {} ns", last.until),
    );
    Some(Broken {
        guarantee: Guarantee::G5,
        sentence: format!(
            "false busy: {} found {key:?} locked at {} ns, but {last_holder}",
            op.client, op.invoked.at_ns
        ),
        key: key.to_string(),
        operations: last.iter().map(|last| last.op).chain([op.id]).collect(),
    })
}

/// Reports an `inspect` that returned a lease which had certainly ended.
fn stale_inspect(facts: &Facts<'_>, op: &Operation) -> Option<Broken> {
    let Some(Outcome::State { leases, .. }) = op.outcome() else {
        return None;
    };
    let key = op.call.keys().first()?;
    let granted_leases = facts.granted_leases.get(key)?;

    for view in leases {
        let index = granted_leases.partition_point(|granted| granted.token < view.token);
        let granted = granted_leases.get(index).filter(|granted| granted.token == view.token)?;
        let until = granted.possible_until;
        if op.invoked.at_ns >= until {
            let lease = granted.lease;
            return Some(Broken {
                guarantee: Guarantee::G5,
                sentence: format!(
                    "stale reading: {lease} on {key:?} had ended by {until} ns, but a later inspect returned it"
                ),
                key: key.to_string(),
                operations: vec![granted.grant.id, op.id],
            });
        }
    }

    None
}
