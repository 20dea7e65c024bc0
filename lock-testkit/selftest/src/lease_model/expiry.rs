//! Interval arithmetic for expiries, and the effect of a release.

use std::sync::Arc;

use super::{LiveLease, LockState};
use leasehold_testkit::history::LeaseRequest;
use leasehold_testkit::history::Span;

/// Whether the request's own lease is live on all of its keys.
pub(super) fn is_live(state: &LockState, request: &LeaseRequest) -> bool {
    request.keys.iter().all(|key| state.held(key, &request.lease).is_some())
}

/// Converts a range of durations into a range of absolute times.
pub(super) fn from_now(now: i64, span: Span) -> Span {
    Span { lo: now + span.lo, hi: now + span.hi }
}

/// Returns the overlap of two ranges, if there is any.
pub(super) fn intersection(one: Span, other: Span) -> Option<Span> {
    let span = Span { lo: one.lo.max(other.lo), hi: one.hi.min(other.hi) };
    (span.lo <= span.hi).then_some(span)
}

/// Pushes onto `next` the states that can follow a release.
///
/// The lease is removed, or blocks its keys until its minimum hold ends. Its id gets a tombstone.
pub(super) fn release(
    state: &LockState,
    now: i64,
    keys: &[Arc<str>],
    lease: &Arc<str>,
    next: &mut Vec<LockState>,
) {
    let mut states = vec![state.clone()];
    for key in keys {
        for state in &mut states {
            state.dead.insert((Arc::clone(key), Arc::clone(lease)));
        }
        let Some(held) = state.held(key, lease) else { continue };

        let name = (Arc::clone(key), Arc::clone(lease));
        let cases = LiveLease { is_undelivered: false, ..held.clone() }.remains(now);
        states = states.iter().flat_map(|state| state.with_each(&name, &cases)).collect();
    }

    next.append(&mut states);
}
