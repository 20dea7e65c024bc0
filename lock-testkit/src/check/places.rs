//! Places in a queue.

use std::collections::BTreeMap;

use crate::history::{Call, History, Operation};
use crate::model::lock::Slack;

/// The first instant at which a waiter may have lost its place in the queue though its call is
/// still open, if there is one. A server ends the place at the deadline, even if the waiter has
/// sent nothing more. Under exact time there is none, because the call ends at the deadline too.
pub(crate) fn overdue(op: &Operation, slack: Slack) -> Option<u64> {
    let enqueued = op.enqueued.filter(|_| !slack.is_exact())?;
    let at = earliest_deadline(op, slack)?.max(enqueued.at_ns);
    op.closed().is_none_or(|closed| at < closed.at_ns).then_some(at)
}

/// The first instant at which the deadline of a waiting acquire may have passed by the backend's
/// clock.
pub(crate) fn earliest_deadline(op: &Operation, slack: Slack) -> Option<u64> {
    let Call::Acquire { deadline_ns, .. } = &op.call else { return None };
    let wait = deadline_ns.saturating_sub(op.invoked.at_ns);
    Some(op.invoked.at_ns.saturating_add(slack.shortest_wait(wait)))
}

/// For each operation, whether another call with the same lease id is waiting when the operation is
/// invoked. An id has one place in the queue, so the new call shares that place, and may be ahead
/// of waiters that came before the new call.
pub(crate) fn joined(history: &History) -> Vec<bool> {
    let mut waits: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    let mut joined = Vec::with_capacity(history.len());
    for op in history.operations() {
        let Some(request) = op.call.request() else {
            joined.push(false);
            continue;
        };
        let others = waits.entry(&request.lease).or_default();
        others.retain(|other| other.closed().is_none_or(|at| at.index > op.invoked.index));
        let shares =
            |other: &&Operation| other.call.keys().iter().any(|key| request.keys.contains(key));
        joined.push(others.iter().any(shares));
        if op.call.waits() {
            others.push(op);
        }
    }
    joined
}
