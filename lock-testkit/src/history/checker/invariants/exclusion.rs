//! G1, exclusion: conflicting leases are never live on a key at the same time.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::{Facts, GrantedLease};
use super::{Broken, Guarantee, Invariant};
use crate::history::Mode;

pub(super) const INVARIANT: Invariant = Invariant {
    guarantee: Guarantee::G1,
    name: "exclusion",
    promise: "an exclusive lease overlaps no other lease, and permits stay within their limit",
    find,
};

/// How many violations are reported for one key. Each of them may name all of its holders.
const MAX_VIOLATIONS: usize = 100;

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

    let mut live = Live::default();
    let mut broken = Vec::new();
    for (index, granted) in by_start.iter().enumerate() {
        live.remove_replaced_by(granted);
        let conflicting = match granted.request.mode {
            Mode::Exclusive => live.leases.keys().next(),
            Mode::Shared { .. } => live.exclusive.first(),
        };
        let conflicting = conflicting.map(|other| by_start[*other]);
        live.insert(index, granted);

        if let Some(other) = conflicting {
            broken.push(violation("mutual exclusion", granted, &[other]));
        } else if live.limits.first().is_some_and(|(limit, _)| live.permits > u64::from(*limit)) {
            let others: Vec<_> = live.leases.range(..index).map(|(_, other)| *other).collect();
            broken.push(violation("permit limit", granted, &others));
        }
        if broken.len() == MAX_VIOLATIONS {
            break;
        }
    }

    broken
}

/// The leases that certainly block a key, each with its index in the order of their starts.
#[derive(Default)]
struct Live<'a> {
    leases: BTreeMap<usize, &'a GrantedLease<'a>>,
    by_alias: BTreeMap<&'a str, usize>,
    by_end: BTreeSet<(u64, usize)>,
    exclusive: BTreeSet<usize>,
    limits: BTreeSet<(u32, usize)>,
    permits: u64,
}

impl<'a> Live<'a> {
    fn insert(&mut self, index: usize, granted: &'a GrantedLease<'a>) {
        self.leases.insert(index, granted);
        self.by_alias.insert(granted.lease, index);
        self.by_end.insert((granted.blocks_until, index));
        self.permits += u64::from(granted.request.permits);
        match granted.request.mode {
            Mode::Exclusive => self.exclusive.extend([index]),
            Mode::Shared { limit } => self.limits.extend(limit.map(|limit| (limit, index))),
        }
    }

    /// Removes the leases that may have ended before `next` began, or that have the same alias.
    fn remove_replaced_by(&mut self, next: &GrantedLease<'_>) {
        if let Some(&index) = self.by_alias.get(&**next.lease) {
            self.remove(index);
        }
        while let Some(&(end, index)) = self.by_end.first()
            && end <= next.confirmed.at_ns
        {
            self.remove(index);
        }
    }

    fn remove(&mut self, index: usize) {
        let Some(granted) = self.leases.remove(&index) else { return };
        self.by_alias.remove(&**granted.lease);
        self.by_end.remove(&(granted.blocks_until, index));
        self.permits -= u64::from(granted.request.permits);
        self.exclusive.remove(&index);
        if let Mode::Shared { limit: Some(limit) } = granted.request.mode {
            self.limits.remove(&(limit, index));
        }
    }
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
