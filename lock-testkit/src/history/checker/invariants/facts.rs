//! Indexes a history for the invariants, and derives bounds on the lifetime of each lease.
//!
//! A call takes effect at an unknown time between its invocation and its return. Each lease
//! therefore has an interval in which it was *certainly* live, and a wider one in which it was
//! *possibly* live. All times are in nanoseconds, and intervals exclude their end.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Bounds;
use crate::history::{
    Call, History, LeaseRequest, OpId, Operation, Options, Outcome, Stamp,
    checker::queue::overdue_at,
};

/// A time that is never reached.
pub(super) const NEVER: u64 = u64::MAX;

/// A lease that was certainly granted on a key, under one token.
#[derive(Debug)]
pub(super) struct GrantedLease<'a> {
    pub(super) key: &'a Arc<str>,
    pub(super) lease: &'a Arc<str>,
    pub(super) token: u64,
    pub(super) request: &'a LeaseRequest,
    /// The first acquire that returned this grant.
    pub(super) grant: &'a Operation,
    /// The event index of the first request that may have led to the grant.
    pub(super) requested_index: usize,
    /// The first response that proves the grant.
    pub(super) confirmed: Stamp,
    /// The lease is certainly live from `confirmed` until this time.
    pub(super) certain_until: u64,
    /// It certainly blocks the key until this time. With a minimum hold, that may be later than
    /// `certain_until`.
    pub(super) blocks_until: u64,
    /// The earliest time at which it may be live.
    pub(super) possible_from: u64,
    /// The time by which it has certainly ended.
    pub(super) possible_until: u64,
}

/// An interval in which a key may be locked.
#[derive(Clone, Copy, Debug)]
pub(super) struct Occupancy {
    pub(super) from: u64,
    pub(super) until: u64,
    /// The acquire that locked the key, or may have.
    pub(super) op: OpId,
    /// The token of its lease, if that was certainly granted.
    pub(super) token: Option<u64>,
}

/// A history, with the indexes and bounds that the invariants use.
#[derive(Debug)]
pub(super) struct Facts<'a> {
    pub(super) history: &'a History,
    pub(super) options: &'a Options,
    pub(super) bounds: Bounds,
    /// Certain grants by key, in order of token.
    pub(super) granted_leases: BTreeMap<&'a Arc<str>, Vec<GrantedLease<'a>>>,
    /// The intervals in which each key may be locked, sorted by start.
    pub(super) occupancies: BTreeMap<&'a Arc<str>, Vec<Occupancy>>,
    /// The operations on each `(key, lease)` pair.
    pub(super) by_lease: BTreeMap<(&'a Arc<str>, &'a Arc<str>), Vec<&'a Operation>>,
    /// Revocations that may have happened, by key.
    pub(super) revokes: BTreeMap<&'a Arc<str>, Vec<&'a Operation>>,
    /// Calls of `inspect`, by key.
    pub(super) inspects: BTreeMap<&'a Arc<str>, Vec<&'a Operation>>,
}

impl<'a> Facts<'a> {
    pub(super) fn new(history: &'a History, options: &'a Options, bounds: Bounds) -> Self {
        let mut facts = Self {
            history,
            options,
            bounds,
            granted_leases: BTreeMap::new(),
            occupancies: BTreeMap::new(),
            by_lease: BTreeMap::new(),
            revokes: BTreeMap::new(),
            inspects: BTreeMap::new(),
        };

        for op in history.operations() {
            facts.index_operation(op);
        }

        let leases: Vec<_> = facts.by_lease.keys().copied().collect();
        for (key, lease) in leases {
            facts.add_lease(key, lease);
        }

        for granted_leases in facts.granted_leases.values_mut() {
            granted_leases.sort_by_key(|granted| granted.token);
        }
        for occupancies in facts.occupancies.values_mut() {
            occupancies.sort_by_key(|occupancy| occupancy.from);
        }

        facts
    }

    /// Returns the operations that refer to `lease` on `key`.
    pub(super) fn operations_on(&self, key: &'a Arc<str>, lease: &'a Arc<str>) -> &[&'a Operation] {
        self.by_lease.get(&(key, lease)).map_or(&[], Vec::as_slice)
    }

    /// Whether a waiter may have lost a grant before receiving it, and queued again behind others.
    ///
    /// On a real server, this can happen if it waited past its deadline or for the lifetime of an
    /// offer or lease, or if the lease may have been revoked or released during the wait.
    pub(super) fn may_requeue(&self, op: &Operation) -> bool {
        let (Some(request), Some(returned)) = (op.call.request(), op.returned_at()) else {
            return true;
        };
        if self.options.slack.is_exact() {
            return false;
        }

        let overlaps_wait = |other: &Operation| {
            other.invoked.index < returned.index
                && other.closed().is_none_or(|closed| closed.index > op.invoked.index)
        };
        let mut revokes = request.keys.iter().flat_map(|key| self.revokes.get(key)).flatten();
        let same_lease =
            request.keys.iter().flat_map(|key| self.by_lease.get(&(key, &request.lease)));
        let mut releases = same_lease
            .flatten()
            .filter(|op| matches!(op.call, Call::Release { .. }) && may_end(op));

        let waited = returned.at_ns.saturating_sub(op.invoked.at_ns);
        let offer = self.options.slack.offer(request.ttl_ns);
        self.earliest_expiry(op.invoked.at_ns, request.ttl_ns) <= returned.at_ns
            || offer.is_some_and(|offer| offer.lo.unsigned_abs() <= waited)
            || overdue_at(op, self.options.slack).is_some()
            || revokes.any(|op| overlaps_wait(op))
            || releases.any(|op| overlaps_wait(op))
    }

    fn index_operation(&mut self, op: &'a Operation) {
        for key in op.call.keys() {
            if let Some(lease) = op.call.lease() {
                self.by_lease.entry((key, lease)).or_default().push(op);
            }
            match &op.call {
                Call::RevokeLease { .. }
                    if op.outcome() == Some(&Outcome::Revoked { leases: 0 }) => {}
                Call::Revoke { .. } | Call::RevokeLease { .. } if !op.is_void() => {
                    self.revokes.entry(key).or_default().push(op);
                }
                Call::Inspect { .. } => self.inspects.entry(key).or_default().push(op),
                _ => {}
            }
        }
    }

    /// Records when a lease was certainly live on a key, and when it may have blocked it.
    fn add_lease(&mut self, key: &'a Arc<str>, lease: &'a Arc<str>) {
        let ops = self.by_lease.get(&(key, lease)).cloned().unwrap_or_default();
        let mut by_token: BTreeMap<u64, Vec<&'a Operation>> = BTreeMap::new();
        for op in &ops {
            match (op.outcome(), op.call.request()) {
                (Some(Outcome::Granted { token, .. }), _) => {
                    by_token.entry(*token).or_default().push(op);
                }
                (_, Some(request)) if may_have_unseen_effect(op) => {
                    let occupancy = self.unseen_occupancy(op, request, &ops);
                    self.occupancies.entry(key).or_default().push(occupancy);
                }
                _ => {}
            }
        }

        let may_have_unseen_grant =
            ops.iter().any(|op| op.call.request().is_some() && may_have_unseen_effect(op));
        let is_only_grant = by_token.len() == 1 && !may_have_unseen_grant;
        for (token, grants) in by_token {
            let Some(granted) = self.granted_lease(key, lease, token, &grants, &ops, is_only_grant)
            else {
                continue;
            };
            self.occupancies.entry(key).or_default().push(Occupancy {
                from: granted.possible_from,
                until: granted.possible_until,
                op: granted.grant.id,
                token: Some(granted.token),
            });
            self.granted_leases.entry(key).or_default().push(granted);
        }
    }

    /// Returns when an acquire may have blocked the key although it returned no grant.
    fn unseen_occupancy(
        &self,
        op: &Operation,
        request: &LeaseRequest,
        ops: &[&Operation],
    ) -> Occupancy {
        let closed = op.closed().map_or(NEVER, |stamp| stamp.at_ns);
        let lifetime = if timed_out(op) { 0 } else { request.ttl_ns };

        // A lease that a waiter abandons ends at once. One that was released or has expired before
        // that may have a minimum hold.
        let may_have_expired = self.may_requeue(op)
            || self.earliest_expiry(op.invoked.at_ns, request.ttl_ns) <= closed
            || !timed_out(op);
        let released = ops.iter().any(|op| match &op.call {
            Call::Release { .. } => may_end(op),
            Call::TryAcquire(_) => op.is_unknown(),
            _ => false,
        });
        let min_hold_ns = if released || may_have_expired { request.min_hold_ns } else { 0 };
        let blocks_for = lifetime.max(min_hold_ns);

        let until = if blocks_for == 0 {
            closed.saturating_add(1)
        } else {
            self.latest_expiry(closed, blocks_for)
        };
        let until = self.after_renewals(until, ops);
        Occupancy { from: op.invoked.at_ns, until, op: op.id, token: None }
    }

    /// Returns the latest expiry of a lease that was granted or renewed no later than `at`.
    fn latest_expiry(&self, at: u64, ttl_ns: u64) -> u64 {
        at.saturating_add(u64::try_from(self.options.slack.span(ttl_ns).hi).unwrap_or(NEVER))
    }

    /// Returns the earliest expiry of a lease that was granted or renewed no earlier than `at`.
    fn earliest_expiry(&self, at: u64, ttl_ns: u64) -> u64 {
        at.saturating_add(u64::try_from(self.options.slack.span(ttl_ns).lo).unwrap_or(0))
    }

    /// Derives the bounds of the lease with `token` from the acquires that returned it.
    ///
    /// `is_only_grant` means that its id cannot have had any other lease on the key.
    fn granted_lease(
        &self,
        key: &'a Arc<str>,
        lease: &'a Arc<str>,
        token: u64,
        grants: &[&'a Operation],
        ops: &[&'a Operation],
        is_only_grant: bool,
    ) -> Option<GrantedLease<'a>> {
        let grant = *grants.first()?;
        let request = grant.call.request()?;
        let acquire_count = ops.iter().filter(|op| op.call.request().is_some()).count();

        // A retry may have got the lease back after it had expired during its minimum hold.
        let has_min_hold =
            ops.iter().filter_map(|op| op.call.request()).any(|request| request.min_hold_ns > 0);
        let is_continuous = !has_min_hold || acquire_count == 1;

        // Start with what the grants themselves prove.
        let mut confirmed = grant.returned_at()?;
        let mut certain_until = 0;
        let mut blocks_until = 0;
        let mut latest = 0;
        for op in grants {
            let Some(Outcome::Granted { ttl_ns, .. }) = op.outcome() else {
                continue;
            };
            let returned = op.returned_at()?;
            confirmed = confirmed.min(returned);
            latest = latest.max(self.latest_expiry(returned.at_ns, *ttl_ns));

            if acquire_count == 1 || (!op.call.waits() && (is_continuous || op.id == grant.id)) {
                certain_until = certain_until.max(self.earliest_expiry(op.invoked.at_ns, *ttl_ns));
            }
            if acquire_count == 1 && request.min_hold_ns > 0 {
                blocks_until = self.earliest_expiry(op.invoked.at_ns, request.min_hold_ns);
            }
        }

        // Renewals extend the certain interval. If the id was granted several times, it is unknown
        // which lease they renewed.
        if is_only_grant && is_continuous {
            for op in ops {
                if let Call::Extend { ttl_ns, .. } = &op.call
                    && op.outcome() == Some(&Outcome::Extended)
                {
                    certain_until =
                        certain_until.max(self.earliest_expiry(op.invoked.at_ns, *ttl_ns));
                }
            }
        }

        // Anything that may have ended the lease cuts that interval short.
        let first_invoked = grants.iter().map(|op| op.invoked).min()?;
        let releases = ops.iter().filter(|op| may_end(op));
        let spares_lease = |op: &Operation| matches!(op.call, Call::RevokeLease { token: named, .. } if named != token);
        let revokes = self.revokes.get(key).into_iter().flatten().filter(|op| !spares_lease(op));
        for op in releases.chain(revokes) {
            if op.closed().is_none_or(|closed| closed.index > first_invoked.index) {
                certain_until = certain_until.min(op.invoked.at_ns);
                if !matches!(op.call, Call::Release { .. }) {
                    blocks_until = blocks_until.min(op.invoked.at_ns);
                }
            }
        }

        let blocks_until = blocks_until.max(certain_until);
        let possible_until =
            self.possible_until(latest, request, confirmed.at_ns, ops, is_only_grant);
        let requested = ops.iter().filter(|op| may_grant(op)).map(|op| op.invoked).min()?;
        Some(GrantedLease {
            key,
            lease,
            token,
            request,
            grant,
            requested_index: requested.index,
            confirmed,
            certain_until,
            blocks_until,
            possible_from: requested.at_ns,
            possible_until,
        })
    }

    /// Extends the latest expiry `until` by every renewal that may have arrived in time.
    fn after_renewals(&self, mut until: u64, ops: &[&Operation]) -> u64 {
        for op in ops {
            let closed = op.closed().map_or(NEVER, |stamp| stamp.at_ns);
            let ttl_ns = match &op.call {
                Call::Extend { ttl_ns, .. } => *ttl_ns,
                Call::TryAcquire(request) | Call::Acquire { request, .. } => request.ttl_ns,
                _ => continue,
            };

            let may_renew = matches!(op.outcome(), Some(Outcome::Extended)) || op.is_unknown();
            if may_renew && op.invoked.at_ns < until {
                until = until.max(self.latest_expiry(closed.min(until), ttl_ns));
            }
        }
        until
    }

    /// Returns the latest end of a lease, given its renewals, its minimum hold and its release.
    fn possible_until(
        &self,
        initial_expiry: u64,
        request: &LeaseRequest,
        confirmed_ns: u64,
        ops: &[&'a Operation],
        is_only_grant: bool,
    ) -> u64 {
        let with_min_hold = |at: u64| {
            if request.min_hold_ns == 0 {
                at
            } else {
                at.max(self.latest_expiry(confirmed_ns, request.min_hold_ns))
            }
        };
        let until = self.after_renewals(with_min_hold(initial_expiry), ops);

        let released = ops.iter().filter(|op| matches!(op.outcome(), Some(Outcome::Released)));
        let released =
            released.filter_map(|op| op.returned_at()).map(|stamp| stamp.at_ns + 1).min();
        match released {
            Some(at) if is_only_grant => with_min_hold(at.min(until)),
            _ => until,
        }
    }
}

/// Whether an operation may have done something that its outcome does not show.
fn may_have_unseen_effect(op: &Operation) -> bool {
    op.is_unknown() || timed_out(op)
}

pub(super) fn timed_out(op: &Operation) -> bool {
    op.outcome().is_some_and(Outcome::is_timed_out)
}

/// Whether an operation may have ended its lease. A downgrade counts too, since the lease then
/// stops excluding readers.
fn may_end(op: &Operation) -> bool {
    match &op.call {
        Call::Release { .. } => op.is_unknown() || matches!(op.outcome(), Some(Outcome::Released)),
        Call::Downgrade { .. } => {
            op.is_unknown() || matches!(op.outcome(), Some(Outcome::Downgraded))
        }
        Call::TryAcquire(_) | Call::Acquire { .. } => may_have_unseen_effect(op),
        _ => false,
    }
}

/// Whether an operation is an acquire that may have been granted.
pub(super) fn may_grant(op: &Operation) -> bool {
    let granted = matches!(op.outcome(), Some(Outcome::Granted { .. }));
    op.call.request().is_some() && (granted || may_have_unseen_effect(op))
}
