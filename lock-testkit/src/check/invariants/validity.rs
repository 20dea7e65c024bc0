//! G3: a lease is not lost while it certainly lives.

use super::facts::{Facts, GrantedLease};
use super::{Broken, Guarantee, Invariant};
use crate::history::{Operation, Outcome};

pub(super) const INVARIANT: Invariant = Invariant {
    guarantee: Guarantee::G3,
    name: "validity",
    promise: "a lease lasts for its whole TTL unless it is released or revoked",
    find,
};

fn find(facts: &Facts<'_>) -> Vec<Broken> {
    let mut broken = Vec::new();
    for granted in facts.granted_leases.values().flatten() {
        let lost = |op: &&&Operation| {
            matches!(op.outcome(), Some(Outcome::Lost | Outcome::NotHeld)) && inside(granted, op)
        };
        let named = facts.of(granted.key, granted.lease).iter().find(lost);
        let readings = facts.readings.get(granted.key).map_or(&[][..], Vec::as_slice);
        // Calls of `inspect` are in order of invocation. One made before the grant was answered
        // proves nothing.
        let from = readings.partition_point(|op| op.invoked.index < granted.since.0);
        let during = readings[from..].iter();
        let read = during
            .take_while(|op| op.invoked.at_ns < granted.certain_until)
            .find(|op| hides(granted, op) && inside(granted, op));
        broken.extend(named.or(read).map(|op| told(granted, op)));
    }
    broken
}

/// Whether the operation took place while the lease certainly lived.
fn inside(granted: &GrantedLease<'_>, op: &Operation) -> bool {
    let returned = op.returned_at().is_some_and(|stamp| stamp.at_ns < granted.certain_until);
    returned && op.invoked.index > granted.since.0
}

/// Whether an `inspect` does not show the lease.
fn hides(granted: &GrantedLease<'_>, op: &Operation) -> bool {
    let Some(Outcome::State { leases, .. }) = op.outcome() else {
        return false;
    };
    leases.iter().all(|view| view.token != granted.token)
}

fn told(granted: &GrantedLease<'_>, op: &Operation) -> Broken {
    let GrantedLease { key, lease, certain_until, .. } = granted;
    let (name, client) = (op.call.name(), &op.client);
    Broken {
        guarantee: Guarantee::G3,
        sentence: format!(
            "lost lease: {lease} certainly held {key:?} until {certain_until} ns, but {name} by {client} did not find it"
        ),
        key: key.to_string(),
        operations: vec![granted.grant.id, op.id],
    }
}
