//! G2, fencing: the tokens of a key are unique, and increase in grant order.

use super::facts::{Facts, GrantedLease};
use super::{Broken, Guarantee, Invariant};

pub(super) const INVARIANT: Invariant = Invariant {
    guarantee: Guarantee::G2,
    name: "fencing",
    promise: "the fencing tokens of a key are unique and increase in grant order",
    find,
};

fn find(facts: &Facts<'_>) -> Vec<Broken> {
    facts.granted_leases.values().flat_map(|granted_leases| on_key(granted_leases)).collect()
}

/// Finds tokens that were granted twice, and leases that were requested after a greater token had
/// been returned. The leases must be sorted by token.
fn on_key(granted_leases: &[GrantedLease<'_>]) -> Vec<Broken> {
    let mut broken = Vec::new();
    for [one, next] in granted_leases.array_windows().filter(|[one, next]| one.token == next.token)
    {
        broken.push(violation("one token for two leases", one, next));
    }

    // Go from the greatest token down, tracking the grant that returned first.
    let mut first_confirmed: Option<&GrantedLease<'_>> = None;
    for granted in granted_leases.iter().rev() {
        if let Some(greater) = first_confirmed
            && greater.token > granted.token
            && greater.confirmed.index < granted.requested_index
        {
            broken.push(violation("a token that does not grow", greater, granted));
        }
        if first_confirmed.is_none_or(|other| granted.confirmed.index < other.confirmed.index) {
            first_confirmed = Some(granted);
        }
    }

    broken
}

fn violation(label: &str, first: &GrantedLease<'_>, second: &GrantedLease<'_>) -> Broken {
    let describe = |granted: &GrantedLease<'_>| format!("{} got {}", granted.lease, granted.token);
    let key = first.key;

    Broken {
        guarantee: Guarantee::G2,
        sentence: format!("{label} on {key:?}: {}, then {}", describe(first), describe(second)),
        key: key.to_string(),
        operations: vec![first.grant.id, second.grant.id],
    }
}
