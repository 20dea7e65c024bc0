//! Steps that make a history say less, and never make a sound one wrong:
//!
//! - an answer that changes nothing is dropped;
//! - a lease is dropped with all of its operations, and with every answer to others that it may
//!   explain;
//! - an extension, downgrade, release or revocation becomes one that may or may not have happened.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use crate::history::{Call, History, OpId, Operation, Outcome};
use crate::model::lock::Slack;

/// When each lease may have been live: from its first request to its last possible end.
type Spans = BTreeMap<Arc<str>, (u64, u64)>;

/// One thing that can be relaxed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    /// A lease with all of its operations, which is dropped.
    Lease(Arc<str>),
    /// An answer that changes nothing, which is dropped.
    Observation(OpId),
    /// An extension, downgrade, release or revocation, which becomes one that may or may not have
    /// happened.
    Optional(OpId),
}

/// What a step changes. The operations have their numbers in the whole history.
#[derive(Clone, Debug, Default)]
pub(super) struct Relaxation {
    dropped: BTreeSet<OpId>,
    optional: BTreeSet<OpId>,
    /// Waits that timed out, taken as if they had never returned.
    open: BTreeSet<OpId>,
}

/// What is left of a history.
#[derive(Clone, Debug)]
pub(super) struct Left {
    history: History,
    /// The number that each operation has in the whole history.
    numbers: Vec<OpId>,
    spans: Rc<Spans>,
}

impl Left {
    pub(super) fn all(history: &History, slack: Slack) -> Self {
        let numbers = history.operations().iter().map(|op| op.id).collect();
        Self { history: history.clone(), numbers, spans: Rc::new(spans(history, slack)) }
    }

    pub(super) const fn history(&self) -> &History {
        &self.history
    }

    /// The number in the whole history.
    pub(super) fn number(&self, op: OpId) -> OpId {
        self.numbers.get(op.0).copied().unwrap_or(op)
    }

    fn operations(&self) -> impl Iterator<Item = (OpId, &Operation)> {
        self.numbers.iter().copied().zip(self.history.operations())
    }

    pub(super) fn filter(&self, keep: impl Fn(&Operation) -> bool) -> Self {
        let numbers = self.operations().filter(|(_, op)| keep(op)).map(|(id, _)| id).collect();
        let history = self.history.filter(keep).compact();
        Self { history, numbers, spans: Rc::clone(&self.spans) }
    }

    /// Everything that can be relaxed. What was over first comes first.
    pub(super) fn units(&self) -> Vec<Unit> {
        let mut leases: BTreeSet<&Arc<str>> = BTreeSet::new();
        // A release ends its id even if it is answered "not held". That may be why an acquire was
        // refused.
        let mut refused: BTreeSet<&Arc<str>> = BTreeSet::new();
        let mut acquired: BTreeSet<&Arc<str>> = BTreeSet::new();
        for (_, op) in self.operations() {
            leases.extend(op.call.lease());
            if let Some(request) = op.call.request() {
                let granted = matches!(op.outcome(), Some(Outcome::Granted { .. }));
                if !acquired.insert(&request.lease) || !granted {
                    refused.insert(&request.lease);
                }
            }
        }
        let plain = |op: &Operation| {
            let ends = matches!(op.outcome(), Some(Outcome::NotHeld));
            !ends || op.call.lease().is_none_or(|lease| !refused.contains(lease))
        };
        let end = |lease| self.spans.get(lease).map_or(u64::MAX, |(_, until)| *until);
        let closed = |op: &Operation| op.closed().map_or(u64::MAX, |stamp| stamp.at_ns);
        let mut units: Vec<(u64, Unit)> =
            leases.into_iter().map(|lease| (end(lease), Unit::Lease(Arc::clone(lease)))).collect();
        let observations = self.operations().filter(|(_, op)| observes(op) && plain(op));
        units.extend(observations.map(|(id, op)| (closed(op), Unit::Observation(id))));
        let acts = self.operations().filter(|(_, op)| may_be_optional(op));
        units.extend(acts.map(|(id, op)| (closed(op), Unit::Optional(id))));
        // The sort is stable: a lease comes before its operations of the same instant.
        units.sort_by_key(|(over, _)| *over);
        units.into_iter().map(|(_, unit)| unit).collect()
    }

    /// What is left after these units were relaxed.
    pub(super) fn without(&self, units: &[Unit]) -> Self {
        let (mut relaxed, mut leases) = (Relaxation::default(), BTreeSet::new());
        for unit in units {
            match unit {
                Unit::Observation(op) => {
                    relaxed.dropped.insert(*op);
                }
                Unit::Optional(op) => {
                    relaxed.optional.insert(*op);
                }
                Unit::Lease(lease) => {
                    leases.insert(lease);
                }
            }
        }
        if !leases.is_empty() {
            self.drop_leases(&leases, &mut relaxed);
        }
        self.relaxed(&relaxed)
    }

    /// Drops leases, with every observation that they may explain.
    fn drop_leases(&self, leases: &BTreeSet<&Arc<str>>, relaxed: &mut Relaxation) {
        let one_of = |leases: &BTreeSet<&Arc<str>>, op: &Operation| {
            op.call.lease().is_some_and(|lease| leases.contains(lease))
        };
        let may_hold: BTreeSet<&Arc<str>> = self
            .operations()
            .map(|(_, op)| op)
            .filter(|op| one_of(leases, op) && op.call.request().is_some())
            .filter(|op| !matches!(op.outcome(), Some(Outcome::Held { .. })))
            .filter_map(|op| op.call.lease())
            .collect();
        let mut taken: BTreeMap<&Arc<str>, Vec<(u64, u64)>> = BTreeMap::new();
        for (id, op) in self.operations().filter(|(_, op)| one_of(leases, op)) {
            relaxed.dropped.insert(id);
            let span = op.call.lease().filter(|_| one_of(&may_hold, op));
            if let Some(span) = span.and_then(|lease| self.spans.get(lease)) {
                op.call.keys().iter().for_each(|key| taken.entry(key).or_default().push(*span));
            }
        }
        taken.values_mut().for_each(join);
        for (id, op) in self.operations() {
            let span = (op.invoked.at_ns, op.closed().map_or(u64::MAX, |closed| closed.at_ns));
            let beside = |key| taken.get(key).is_some_and(|spans| meets(spans, span));
            if !op.call.keys().iter().any(beside) {
                continue;
            }
            if observes_others(op) {
                relaxed.dropped.insert(id);
            } else if op.outcome().is_some_and(Outcome::is_timed_out) {
                relaxed.open.insert(id);
            } else if matches!(op.outcome(), Some(Outcome::Revoked { .. })) {
                relaxed.optional.insert(id);
            }
        }
    }

    fn relaxed(&self, relaxed: &Relaxation) -> Self {
        let mut left = self.filter(|op| !relaxed.dropped.contains(&self.number(op.id)));
        let numbers = &left.numbers;
        left.history = left.history.map(|op| {
            if relaxed.open.contains(&numbers[op.id.0]) {
                op.returned = None;
            }
            if relaxed.optional.contains(&numbers[op.id.0])
                && let Some((stamp, outcome)) = &mut op.returned
            {
                *outcome = Outcome::unknown();
                op.settled = Some(*stamp);
            }
        });
        left
    }
}

fn spans(history: &History, slack: Slack) -> Spans {
    let mut spans = Spans::new();
    for op in history.operations() {
        let Some(lease) = op.call.lease() else { continue };
        let ttl_ns = match (&op.call, op.outcome()) {
            (_, Some(Outcome::Granted { ttl_ns, .. })) | (Call::Extend { ttl_ns, .. }, _) => {
                *ttl_ns
            }
            (call, _) => call.request().map_or(0, |request| request.ttl_ns),
        };
        let hold = op.call.request().map_or(0, |request| request.min_hold_ns);
        let late = slack.span(ttl_ns.max(hold).max(1)).hi;
        let closed = op.closed().map_or(u64::MAX, |stamp| stamp.at_ns);
        let until = closed.saturating_add(u64::try_from(late).unwrap_or(u64::MAX));
        let span = spans.entry(Arc::clone(lease)).or_insert((op.invoked.at_ns, until));
        *span = (span.0.min(op.invoked.at_ns), span.1.max(until));
    }
    spans
}

/// Sorts stretches of time, and joins those that touch.
fn join(spans: &mut Vec<(u64, u64)>) {
    spans.sort_unstable();
    spans.dedup_by(|next, before| {
        let touch = next.0 <= before.1;
        if touch {
            before.1 = before.1.max(next.1);
        }
        touch
    });
}

/// Whether any of these stretches, which must be sorted and apart, has an instant in common with
/// `span`.
fn meets(spans: &[(u64, u64)], span: (u64, u64)) -> bool {
    let begun = spans.partition_point(|(from, _)| *from <= span.1);
    spans[..begun].last().is_some_and(|(_, until)| *until >= span.0)
}

/// Whether the answer changes nothing.
fn observes(op: &Operation) -> bool {
    matches!(op.outcome(), Some(Outcome::Lost | Outcome::NotHeld)) || observes_others(op)
}

/// Whether the answer may depend on the leases of others.
fn observes_others(op: &Operation) -> bool {
    matches!(op.outcome(), Some(Outcome::Held { .. } | Outcome::State { .. }))
}

fn may_be_optional(op: &Operation) -> bool {
    matches!(
        op.outcome(),
        Some(Outcome::Extended | Outcome::Downgraded | Outcome::Released | Outcome::Revoked { .. })
    )
}
