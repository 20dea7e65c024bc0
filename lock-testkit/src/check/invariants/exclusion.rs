//! G1: two leases that exclude each other are never live on a key together.

use super::facts::{Facts, GrantedLease};
use super::{Broken, Guarantee, Invariant};
use crate::history::Mode;

pub(super) const INVARIANT: Invariant = Invariant {
    guarantee: Guarantee::G1,
    name: "exclusion",
    promise: "an exclusive lease overlaps no other lease, and permits stay within their limit",
    find,
};

fn find(facts: &Facts<'_>) -> Vec<Broken> {
    facts.granted_leases.values().flat_map(|granted_leases| on_key(granted_leases)).collect()
}

fn on_key(granted_leases: &[GrantedLease<'_>]) -> Vec<Broken> {
    let certain = |granted: &&GrantedLease<'_>| granted.since.1 < granted.taken_until;
    let mut starts: Vec<&GrantedLease<'_>> = granted_leases.iter().filter(certain).collect();
    starts.sort_by_key(|granted| granted.since);
    let mut live: Vec<&GrantedLease<'_>> = Vec::new();
    let mut broken = Vec::new();
    for granted in starts {
        live.retain(|other| other.taken_until > granted.since.1 && other.lease != granted.lease);
        let excludes = |other: &&&GrantedLease<'_>| {
            granted.request.mode == Mode::Exclusive || other.request.mode == Mode::Exclusive
        };
        if let Some(other) = live.iter().find(excludes) {
            broken.push(told("mutual exclusion", granted, &[other]));
        } else if permits(&live, granted) > limit(&live, granted) {
            broken.push(told("permit limit", granted, &live));
        }
        live.push(granted);
    }
    broken
}

fn permits(live: &[&GrantedLease<'_>], granted: &GrantedLease<'_>) -> u64 {
    live.iter().chain([&granted]).map(|granted| u64::from(granted.request.permits)).sum()
}

fn limit(live: &[&GrantedLease<'_>], granted: &GrantedLease<'_>) -> u64 {
    let limit = |granted: &&&GrantedLease<'_>| match granted.request.mode {
        Mode::Exclusive => None,
        Mode::Shared { limit } => limit.map(u64::from),
    };
    live.iter().chain([&granted]).filter_map(|granted| limit(&granted)).min().unwrap_or(u64::MAX)
}

fn told(what: &str, granted: &GrantedLease<'_>, others: &[&GrantedLease<'_>]) -> Broken {
    let until = others.iter().chain([&granted]).map(|granted| granted.taken_until).min();
    let until = until.unwrap_or(granted.taken_until);
    let name = |granted: &&GrantedLease<'_>| format!("{} (token {})", granted.lease, granted.token);
    let names: Vec<String> = others.iter().chain([&granted]).map(name).collect();
    let (key, from) = (granted.key, granted.since.1);
    let names = names.join(" and ");
    Broken {
        guarantee: Guarantee::G1,
        sentence: format!(
            "{what}: {names} certainly held {key:?} together in [{from} ns, {until} ns)"
        ),
        key: key.to_string(),
        operations: others.iter().chain([&granted]).map(|granted| granted.grant.id).collect(),
    }
}
