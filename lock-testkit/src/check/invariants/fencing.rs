//! G2: tokens of a key are unique and grow in grant order.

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

/// Finds tokens that were granted twice, and leases that were asked for after the grant of a
/// greater token was answered. Expects the leases in order of token.
fn on_key(granted_leases: &[GrantedLease<'_>]) -> Vec<Broken> {
    let mut broken = Vec::new();
    for pair in granted_leases.windows(2).filter(|pair| pair[0].token == pair[1].token) {
        broken.push(told("one token for two leases", &pair[0], &pair[1]));
    }
    let mut earliest: Option<&GrantedLease<'_>> = None;
    for granted in granted_leases.iter().rev() {
        if let Some(later) = earliest
            && later.token > granted.token
            && later.since.0 < granted.asked
        {
            broken.push(told("a token that does not grow", later, granted));
        }
        if earliest.is_none_or(|other| granted.since.0 < other.since.0) {
            earliest = Some(granted);
        }
    }
    broken
}

fn told(what: &str, first: &GrantedLease<'_>, second: &GrantedLease<'_>) -> Broken {
    let name = |granted: &GrantedLease<'_>| format!("{} got {}", granted.lease, granted.token);
    let (key, first_name, second_name) = (first.key, name(first), name(second));
    Broken {
        guarantee: Guarantee::G2,
        sentence: format!("{what} on {key:?}: {first_name}, then {second_name}"),
        key: key.to_string(),
        operations: vec![first.grant.id, second.grant.id],
    }
}
