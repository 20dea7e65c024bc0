//! G6: first come, first served.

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
    // Only under exact time does a waiter certainly keep its place.
    if facts.options.slack.is_exact() {
        broken.extend(passed_over(facts));
    }
    broken
}

/// Finds grants that came too early: they were asked for when a waiter that got a greater token was
/// already in the queue. Expects the leases in order of token.
fn barging(facts: &Facts<'_>, key: &Arc<str>, granted_leases: &[GrantedLease<'_>]) -> Vec<Broken> {
    let mut broken = Vec::new();
    let mut waiting: Option<(Stamp, &Operation)> = None;
    for granted in granted_leases.iter().rev() {
        let op = granted.grant;
        if let Some((enqueued, other)) = waiting
            && enqueued.index < granted.asked
            && other.returned_at().is_some_and(|at| at.index > granted.asked)
        {
            broken.push(overtaken(key, other, op));
        }
        let alone = facts.of(key, granted.lease).iter().filter(|op| op.call.request().is_some());
        let keeps_its_place = alone.count() == 1 && !facts.may_queue_again(op);
        let enqueued = op.enqueued.filter(|_| keeps_its_place);
        if let Some(stamp) = enqueued
            && waiting.is_none_or(|(other, _)| stamp.index < other.index)
        {
            waiting = Some((stamp, op));
        }
    }
    broken
}

/// Waiters that timed out although a request that was made later was granted while they waited.
fn passed_over(facts: &Facts<'_>) -> Vec<Broken> {
    let served = facts
        .granted_leases
        .iter()
        .map(|(key, granted_leases)| (*key, Served::new(granted_leases)));
    let served: BTreeMap<&Arc<str>, Served<'_>> = served.collect();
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
        // The waiter may have had a lease that ran out before it received the grant. It is then at
        // the end of the queue.
        let until = enqueued.at_ns.saturating_add(request.ttl_ns).min(*deadline_ns);
        let first = served.get(key).and_then(|served| served.first_asked_after(enqueued));
        // Two shared leases may have been granted together, and one of the waiters may not have
        // received its grant.
        let beside = |other: &Operation| {
            let other = other.call.request().map(|request| request.mode);
            request.mode != Mode::Exclusive && other.is_some_and(|mode| mode != Mode::Exclusive)
        };
        let first = first.filter(|granted| granted.since.1 < until && !beside(granted.grant));
        if let Some(granted) = first {
            broken.push(overtaken(key, op, granted.grant));
        }
    }
    broken
}

/// The grants of a key in the order in which they were asked for. Each place has the event of the
/// request, and the grant that was answered first among this one and all after it.
struct Served<'a>(Vec<(usize, &'a GrantedLease<'a>)>);

impl<'a> Served<'a> {
    fn new(granted_leases: &'a [GrantedLease<'a>]) -> Self {
        let mut served: Vec<_> =
            granted_leases.iter().map(|granted| (granted.asked, granted)).collect();
        served.sort_by_key(|(asked, _)| *asked);
        for place in (1..served.len()).rev() {
            if served[place].1.since < served[place - 1].1.since {
                served[place - 1].1 = served[place].1;
            }
        }
        Self(served)
    }

    fn first_asked_after(&self, stamp: Stamp) -> Option<&'a GrantedLease<'a>> {
        let place = self.0.partition_point(|(asked, _)| *asked < stamp.index);
        self.0.get(place).map(|(_, granted)| *granted)
    }
}

fn overtaken(key: &str, waiter: &Operation, other: &Operation) -> Broken {
    let (first, second) = (&waiter.client, &other.client);
    Broken {
        guarantee: Guarantee::G6,
        sentence: format!(
            "barging: {first} was in the queue of {key:?} before {second} asked, but {second} was granted first"
        ),
        key: key.to_owned(),
        operations: vec![waiter.id, other.id],
    }
}
