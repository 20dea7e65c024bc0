//! G1, exclusion: conflicting leases are never live on a key at the same time.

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

/// Sweeps over the intervals in which leases certainly block a key, and reports conflicting
/// overlaps.
fn on_key(granted_leases: &[GrantedLease<'_>]) -> Vec<Broken> {
    let has_certain_interval =
        |granted: &&GrantedLease<'_>| granted.confirmed.at_ns < granted.blocks_until;
    let mut by_start: Vec<&GrantedLease<'_>> =
        granted_leases.iter().filter(has_certain_interval).collect();
    by_start.sort_by_key(|granted| granted.confirmed);

    let mut live: Vec<&GrantedLease<'_>> = Vec::new();
    let mut broken = Vec::new();
    for granted in by_start {
        live.retain(|other| {
            other.blocks_until > granted.confirmed.at_ns && other.lease != granted.lease
        });

        let conflicts = |other: &&&GrantedLease<'_>| {
            granted.request.mode == Mode::Exclusive || other.request.mode == Mode::Exclusive
        };
        if let Some(other) = live.iter().find(conflicts) {
            broken.push(violation("mutual exclusion", granted, &[other]));
        } else if total_permits(&live, granted) > smallest_limit(&live, granted) {
            broken.push(violation("permit limit", granted, &live));
        }

        live.push(granted);
    }

    broken
}

fn total_permits(live: &[&GrantedLease<'_>], granted: &GrantedLease<'_>) -> u64 {
    live.iter().chain([&granted]).map(|granted| u64::from(granted.request.permits)).sum()
}

fn smallest_limit(live: &[&GrantedLease<'_>], granted: &GrantedLease<'_>) -> u64 {
    let limits = live.iter().chain([&granted]).filter_map(|lease| match lease.request.mode {
        Mode::Exclusive => None,
        Mode::Shared { limit } => limit,
    });
    limits.min().map_or(u64::MAX, u64::from)
}

fn violation(label: &str, granted: &GrantedLease<'_>, others: &[&GrantedLease<'_>]) -> Broken {
    let holders = || others.iter().copied().chain([granted]);
    let names: Vec<String> =
        holders().map(|holder| format!("{} (token {})", holder.lease, holder.token)).collect();
    let names = names.join(" and ");

    let key = granted.key;
    let from = granted.confirmed.at_ns;
    let until = holders().map(|holder| holder.blocks_until).min().unwrap_or(granted.blocks_until);

    Broken {
        guarantee: Guarantee::G1,
        sentence: format!(
            "{label}: {names} certainly held {key:?} together in [{from} ns, {until} ns)"
        ),
        key: key.to_string(),
        operations: holders().map(|holder| holder.grant.id).collect(),
    }
}
