//! What a history implies about the queue positions of waiters.

use std::collections::BTreeMap;

use crate::history::{Call, History, Operation, Slack};

/// Returns the earliest time at which a waiter may have lost its queue position while its call was
/// still open.
///
/// A server drops a waiter at its deadline, without any further request. With exact time this
/// returns `None`, because the call ends in the same instant.
#[must_use]
pub fn overdue_at(op: &Operation, slack: Slack) -> Option<u64> {
    let enqueued = op.enqueued.filter(|_| !slack.is_exact())?;
    let at = earliest_deadline(op, slack)?.max(enqueued.at_ns);
    op.closed().is_none_or(|closed| at < closed.at_ns).then_some(at)
}

/// Returns the earliest time at which a waiter's deadline may have passed on the backend's clock.
pub(crate) fn earliest_deadline(op: &Operation, slack: Slack) -> Option<u64> {
    let Call::Acquire { deadline_ns, .. } = &op.call else { return None };
    let wait = deadline_ns.saturating_sub(op.invoked.at_ns);
    Some(op.invoked.at_ns.saturating_add(slack.shortest_wait(wait)))
}

/// Returns, for each operation, whether another call with its lease id was already waiting when it
/// was invoked.
///
/// An id has one queue position. The new call shares it, and so may be ahead of waiters that were
/// invoked before it.
#[must_use]
pub fn shared_positions(history: &History) -> Vec<bool> {
    let mut waiters_by_lease: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    let mut is_shared = Vec::with_capacity(history.len());

    for op in history.operations() {
        let Some(request) = op.call.request() else {
            is_shared.push(false);
            continue;
        };

        let others = waiters_by_lease.entry(&request.lease).or_default();
        others.retain(|other| other.closed().is_none_or(|at| at.index > op.invoked.index));
        let shares_key =
            |other: &&Operation| other.call.keys().iter().any(|key| request.keys.contains(key));
        is_shared.push(others.iter().any(shares_key));

        if op.call.waits() {
            others.push(op);
        }
    }

    is_shared
}
