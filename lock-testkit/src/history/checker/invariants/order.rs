//! G6, order: waiters are granted in FIFO order.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::facts::{Facts, GrantedLease, timed_out};
use super::{Broken, Guarantee, Invariant};
use crate::history::{Call, Mode, Operation, Stamp};

pub(super) const INVARIANT: Invariant = Invariant {
    guarantee: Guarantee::G6,
    name: "order",
    promise: "waiters are granted in the order in which they were enqueued",
    find,
};

fn find(facts: &Facts<'_>) -> Vec<Broken> {
    if !facts.options.policy.fifo {
        return Vec::new();
    }

    let granted_leases = facts.granted_leases.iter();
    let mut broken: Vec<Broken> = granted_leases
        .flat_map(|(key, granted_leases)| barging(facts, key, granted_leases))
        .collect();

    // Only with exact time is a waiter certain to keep its position.
    if facts.options.slack.is_exact() {
        broken.extend(skipped_waiters(facts));
    }
    broken
}

/// Finds grants that overtook a waiter: they were requested after it was queued, but have a smaller
/// token. The leases must be sorted by token.
fn barging(facts: &Facts<'_>, key: &Arc<str>, granted_leases: &[GrantedLease<'_>]) -> Vec<Broken> {
    let mut broken = Vec::new();
    let mut earliest_waiter: Option<(Stamp, &Operation)> = None;

    // Go from the greatest token down, tracking the waiter that was queued first.
    for granted in granted_leases.iter().rev() {
        let op = granted.grant;
        if let Some((enqueued, other)) = earliest_waiter
            && enqueued.index < granted.requested_index
            && other.returned_at().is_some_and(|at| at.index > granted.requested_index)
        {
            broken.push(overtaken(key, other, op));
        }

        let acquires =
            facts.operations_on(key, granted.lease).iter().filter(|op| op.call.request().is_some());
        let keeps_position = acquires.count() == 1 && !facts.may_requeue(op);
        let enqueued = op.enqueued.filter(|_| keeps_position);
        if let Some(stamp) = enqueued
            && earliest_waiter.is_none_or(|(other, _)| stamp.index < other.index)
        {
            earliest_waiter = Some((stamp, op));
        }
    }

    broken
}

/// Finds waiters that timed out although a later request was granted while they waited.
fn skipped_waiters(facts: &Facts<'_>) -> Vec<Broken> {
    let grants = facts
        .granted_leases
        .iter()
        .map(|(key, granted_leases)| (*key, GrantsByRequest::new(granted_leases)));
    let grants: BTreeMap<&Arc<str>, GrantsByRequest<'_>> = grants.collect();

    let mut broken = Vec::new();
    for ((key, _), ops) in &facts.by_lease {
        let [op] = ops[..] else { continue };
        let (Call::Acquire { request, deadline_ns }, Some(enqueued)) = (&op.call, op.enqueued)
        else {
            continue;
        };
        if !timed_out(op) || facts.revokes.contains_key(key) {
            continue;
        }

        // After one TTL, the waiter may have had a lease that expired before it received the grant.
        // It would then be at the end of the queue.
        let until = enqueued.at_ns.saturating_add(request.ttl_ns).min(*deadline_ns);
        let first = grants.get(key).and_then(|grants| grants.first_requested_after(enqueued));

        // Two shared leases may have been granted together, and one of the waiters may not have
        // received its grant.
        let can_share = |other: &Operation| {
            let other = other.call.request().map(|request| request.mode);
            request.mode != Mode::Exclusive && other.is_some_and(|mode| mode != Mode::Exclusive)
        };
        let first =
            first.filter(|granted| granted.confirmed.at_ns < until && !can_share(granted.grant));
        if let Some(granted) = first {
            broken.push(overtaken(key, op, granted.grant));
        }
    }

    broken
}

/// The grants of a key, sorted by when they were requested.
struct GrantsByRequest<'a>(Vec<Suffix<'a>>);

/// The grants that were requested at or after an event.
struct Suffix<'a> {
    requested_index: usize,
    /// The one among them that returned first.
    first_confirmed: &'a GrantedLease<'a>,
}

impl<'a> GrantsByRequest<'a> {
    fn new(granted_leases: &'a [GrantedLease<'a>]) -> Self {
        let mut suffixes: Vec<_> = granted_leases
            .iter()
            .map(|granted| Suffix {
                requested_index: granted.requested_index,
                first_confirmed: granted,
            })
            .collect();
        suffixes.sort_by_key(|suffix| suffix.requested_index);

        for index in (1..suffixes.len()).rev() {
            let later = suffixes[index].first_confirmed;
            if later.confirmed < suffixes[index - 1].first_confirmed.confirmed {
                suffixes[index - 1].first_confirmed = later;
            }
        }

        Self(suffixes)
    }

    /// Returns the grant that returned first among those requested after `stamp`.
    fn first_requested_after(&self, stamp: Stamp) -> Option<&'a GrantedLease<'a>> {
        let index = self.0.partition_point(|suffix| suffix.requested_index < stamp.index);
        self.0.get(index).map(|suffix| suffix.first_confirmed)
    }
}

fn overtaken(key: &str, waiter: &Operation, other: &Operation) -> Broken {
    let first = &waiter.client;
    let second = &other.client;
    Broken {
        guarantee: Guarantee::G6,
        sentence: format!(
            "barging: {first} was in the queue of {key:?} before {second} asked, but {second} was granted first"
        ),
        key: key.to_owned(),
        operations: vec![waiter.id, other.id],
    }
}
