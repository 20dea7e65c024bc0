//! Relaxations: steps that remove constraints from a history.
//!
//! - A response that changes no state is dropped.
//! - A lease is dropped with all its operations, and with every other response that it may explain.
//! - The outcome of a renewal, downgrade, release or revocation is made unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use crate::history::{Call, History, OpId, Operation, Outcome, Slack};

/// An inclusive range of times, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Interval {
    from: u64,
    until: u64,
}

/// For each lease, the interval from its first request to its latest possible end.
type Lifetimes = BTreeMap<Arc<str>, Interval>;

/// One thing that can be relaxed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    /// A lease with all of its operations, which is dropped.
    Lease(Arc<str>),
    /// A response that changes no state, which is dropped.
    Observation(OpId),
    /// A renewal, downgrade, release or revocation, whose outcome is made unknown.
    Optional(OpId),
}

/// The changes of one step, by the operations' ids in the whole history.
#[derive(Clone, Debug, Default)]
pub(super) struct Relaxation {
    dropped: BTreeSet<OpId>,
    optional: BTreeSet<OpId>,
    /// Waits that timed out, and are treated as if they had never returned.
    open: BTreeSet<OpId>,
}

/// A history after any number of relaxations.
#[derive(Clone, Debug)]
pub(super) struct Reduced {
    history: History,
    /// The id of each operation in the whole history.
    original_ids: Vec<OpId>,
    lifetimes: Rc<Lifetimes>,
}

impl Reduced {
    /// Starts with the whole history.
    pub(super) fn all(history: &History, slack: Slack) -> Self {
        let original_ids = history.operations().iter().map(|op| op.id).collect();
        Self {
            history: history.clone(),
            original_ids,
            lifetimes: Rc::new(lifetimes(history, slack)),
        }
    }

    pub(super) const fn history(&self) -> &History {
        &self.history
    }

    /// Returns the id that an operation has in the whole history.
    pub(super) fn original_id(&self, op: OpId) -> OpId {
        self.original_ids.get(op.0).copied().unwrap_or(op)
    }

    fn operations(&self) -> impl Iterator<Item = (OpId, &Operation)> {
        self.original_ids.iter().copied().zip(self.history.operations())
    }

    pub(super) fn filter(&self, keep: impl Fn(&Operation) -> bool) -> Self {
        let original_ids = self.operations().filter(|(_, op)| keep(op)).map(|(id, _)| id).collect();
        let history = self.history.filter(keep).compact();
        Self { history, original_ids, lifetimes: Rc::clone(&self.lifetimes) }
    }

    /// Returns everything that can be relaxed, ordered by when it ended.
    pub(super) fn units(&self) -> Vec<Unit> {
        let mut leases: BTreeSet<&Arc<str>> = BTreeSet::new();
        let mut rejected: BTreeSet<&Arc<str>> = BTreeSet::new();
        let mut acquired: BTreeSet<&Arc<str>> = BTreeSet::new();
        for (_, op) in self.operations() {
            leases.extend(op.call.lease());
            if let Some(request) = op.call.request() {
                let granted = matches!(op.outcome(), Some(Outcome::Granted { .. }));
                if !acquired.insert(&request.lease) || !granted {
                    rejected.insert(&request.lease);
                }
            }
        }

        // A release leaves a tombstone even if it returns `not_held`. It must stay if that may be
        // why an acquire was rejected.
        let is_droppable = |op: &Operation| {
            let leaves_tombstone = matches!(op.outcome(), Some(Outcome::NotHeld));
            !leaves_tombstone || op.call.lease().is_none_or(|lease| !rejected.contains(lease))
        };

        let end = |lease| self.lifetimes.get(lease).map_or(u64::MAX, |lifetime| lifetime.until);
        let closed = |op: &Operation| op.closed().map_or(u64::MAX, |stamp| stamp.at_ns);
        let mut units: Vec<(u64, Unit)> =
            leases.into_iter().map(|lease| (end(lease), Unit::Lease(Arc::clone(lease)))).collect();
        let observations =
            self.operations().filter(|(_, op)| is_observation(op) && is_droppable(op));
        units.extend(observations.map(|(id, op)| (closed(op), Unit::Observation(id))));
        let mutations = self.operations().filter(|(_, op)| may_be_optional(op));
        units.extend(mutations.map(|(id, op)| (closed(op), Unit::Optional(id))));

        // The sort is stable: a lease comes before its operations of the same instant.
        units.sort_by_key(|(ended_at, _)| *ended_at);
        units.into_iter().map(|(_, unit)| unit).collect()
    }

    /// Returns a copy in which these units are relaxed.
    pub(super) fn without(&self, units: &[Unit]) -> Self {
        let mut relaxation = Relaxation::default();
        let mut leases = BTreeSet::new();
        for unit in units {
            match unit {
                Unit::Observation(op) => {
                    relaxation.dropped.insert(*op);
                }
                Unit::Optional(op) => {
                    relaxation.optional.insert(*op);
                }
                Unit::Lease(lease) => {
                    leases.insert(lease);
                }
            }
        }

        if !leases.is_empty() {
            self.drop_leases(&leases, &mut relaxation);
        }
        self.apply(&relaxation)
    }

    /// Drops leases, with every observation that they may explain.
    fn drop_leases(&self, leases: &BTreeSet<&Arc<str>>, relaxation: &mut Relaxation) {
        let belongs_to = |leases: &BTreeSet<&Arc<str>>, op: &Operation| {
            op.call.lease().is_some_and(|lease| leases.contains(lease))
        };
        let may_hold: BTreeSet<&Arc<str>> = self
            .operations()
            .map(|(_, op)| op)
            .filter(|op| belongs_to(leases, op) && op.call.request().is_some())
            .filter(|op| !matches!(op.outcome(), Some(Outcome::Held { .. })))
            .filter_map(|op| op.call.lease())
            .collect();

        // Drop the leases' own operations, and collect when they may have occupied each key.
        let mut occupied: BTreeMap<&Arc<str>, Vec<Interval>> = BTreeMap::new();
        for (id, op) in self.operations().filter(|(_, op)| belongs_to(leases, op)) {
            relaxation.dropped.insert(id);
            let holder = op.call.lease().filter(|_| belongs_to(&may_hold, op));
            if let Some(lifetime) = holder.and_then(|lease| self.lifetimes.get(lease)) {
                for key in op.call.keys() {
                    occupied.entry(key).or_default().push(*lifetime);
                }
            }
        }
        occupied.values_mut().for_each(merge_overlapping);

        // Relax the other operations that ran during those times.
        for (id, op) in self.operations() {
            let until = op.closed().map_or(u64::MAX, |closed| closed.at_ns);
            let call = Interval { from: op.invoked.at_ns, until };
            let was_occupied =
                |key| occupied.get(key).is_some_and(|intervals| overlaps_any(intervals, call));
            if !op.call.keys().iter().any(was_occupied) {
                continue;
            }

            if observes_others(op) {
                relaxation.dropped.insert(id);
            } else if op.outcome().is_some_and(Outcome::is_timed_out) {
                relaxation.open.insert(id);
            } else if matches!(op.outcome(), Some(Outcome::Revoked { .. })) {
                relaxation.optional.insert(id);
            }
        }
    }

    fn apply(&self, relaxation: &Relaxation) -> Self {
        let mut reduced = self.filter(|op| !relaxation.dropped.contains(&self.original_id(op.id)));

        let original_ids = &reduced.original_ids;
        reduced.history = reduced.history.map(|op| {
            if relaxation.open.contains(&original_ids[op.id.0]) {
                op.returned = None;
            }
            if relaxation.optional.contains(&original_ids[op.id.0])
                && let Some((stamp, outcome)) = &mut op.returned
            {
                *outcome = Outcome::unknown();
                op.settled = Some(*stamp);
            }
        });
        reduced
    }
}

fn lifetimes(history: &History, slack: Slack) -> Lifetimes {
    let mut lifetimes = Lifetimes::new();
    for op in history.operations() {
        let Some(lease) = op.call.lease() else { continue };
        let ttl_ns = match (&op.call, op.outcome()) {
            (_, Some(Outcome::Granted { ttl_ns, .. })) | (Call::Extend { ttl_ns, .. }, _) => {
                *ttl_ns
            }
            (call, _) => call.request().map_or(0, |request| request.ttl_ns),
        };

        let hold = op.call.request().map_or(0, |request| request.min_hold_ns);
        let max_lifetime = slack.span(ttl_ns.max(hold).max(1)).hi;
        let closed = op.closed().map_or(u64::MAX, |stamp| stamp.at_ns);
        let until = closed.saturating_add(u64::try_from(max_lifetime).unwrap_or(u64::MAX));

        let from = op.invoked.at_ns;
        let lifetime = lifetimes.entry(Arc::clone(lease)).or_insert(Interval { from, until });
        lifetime.from = lifetime.from.min(from);
        lifetime.until = lifetime.until.max(until);
    }

    lifetimes
}

/// Sorts intervals, and merges those that overlap.
fn merge_overlapping(intervals: &mut Vec<Interval>) {
    intervals.sort_unstable();
    intervals.dedup_by(|next, previous| {
        let overlaps = next.from <= previous.until;
        if overlaps {
            previous.until = previous.until.max(next.until);
        }
        overlaps
    });
}

/// Whether `target` overlaps any of `intervals`, which must be sorted and disjoint.
fn overlaps_any(intervals: &[Interval], target: Interval) -> bool {
    let started = intervals.partition_point(|interval| interval.from <= target.until);
    intervals[..started].last().is_some_and(|interval| interval.until >= target.from)
}

/// Whether the response changes no lease.
fn is_observation(op: &Operation) -> bool {
    matches!(op.outcome(), Some(Outcome::Lost | Outcome::NotHeld)) || observes_others(op)
}

/// Whether the response may depend on other clients' leases.
fn observes_others(op: &Operation) -> bool {
    matches!(op.outcome(), Some(Outcome::Held { .. } | Outcome::State { .. }))
}

fn may_be_optional(op: &Operation) -> bool {
    matches!(
        op.outcome(),
        Some(Outcome::Extended | Outcome::Downgraded | Outcome::Released | Outcome::Revoked { .. })
    )
}
