//! G3, validity: a lease is not lost before its TTL has passed.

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
        let reports_loss = |op: &&&Operation| {
            matches!(op.outcome(), Some(Outcome::Lost | Outcome::NotHeld))
                && ran_while_live(granted, op)
        };
        let failed_call = facts.operations_on(granted.key, granted.lease).iter().find(reports_loss);

        let inspects = facts.inspects.get(granted.key).map_or(&[][..], Vec::as_slice);
        // The inspects are in order of invocation. One that began before the grant returned proves
        // nothing.
        let first_relevant =
            inspects.partition_point(|op| op.invoked.index < granted.confirmed.index);
        let failed_inspect = inspects[first_relevant..]
            .iter()
            .take_while(|op| op.invoked.at_ns < granted.certain_until)
            .find(|op| omits(granted, op) && ran_while_live(granted, op));

        broken.extend(failed_call.or(failed_inspect).map(|op| violation(granted, op)));
    }

    broken
}

/// Whether the whole operation ran while the lease was certainly live.
fn ran_while_live(granted: &GrantedLease<'_>, op: &Operation) -> bool {
    let returned = op.returned_at().is_some_and(|stamp| stamp.at_ns < granted.certain_until);
    returned && op.invoked.index > granted.confirmed.index
}

/// Whether `op` is an `inspect` whose result lacks the lease.
fn omits(granted: &GrantedLease<'_>, op: &Operation) -> bool {
    let Some(Outcome::State { leases, .. }) = op.outcome() else {
        return false;
    };
    leases.iter().all(|view| view.token != granted.token)
}

fn violation(granted: &GrantedLease<'_>, op: &Operation) -> Broken {
    let GrantedLease { key, lease, certain_until, .. } = granted;
    let name = op.call.name();
    let client = &op.client;

    Broken {
        guarantee: Guarantee::G3,
        sentence: format!(
            "lost lease: {lease} certainly held {key:?} until {certain_until} ns, but {name} by {client} did not find it"
        ),
        key: key.to_string(),
        operations: vec![granted.grant.id, op.id],
    }
}
