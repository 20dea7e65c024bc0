//! Interval arithmetic for expiries, and the effect of a release.

use std::sync::Arc;

use super::LockState;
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
        if state.held(key, lease).is_none() {
            continue;
        }

        let name = (Arc::clone(key), Arc::clone(lease));
        states = states.into_iter().flat_map(|state| release_on_key(state, now, &name)).collect();
    }

    next.append(&mut states);
}

/// Returns the states that can follow the release of one `(key, lease)` pair.
fn release_on_key(mut state: LockState, now: i64, name: &(Arc<str>, Arc<str>)) -> Vec<LockState> {
    let mut next = Vec::new();
    let holds = state.leases.get(name).and_then(|lease| lease.holds);

    // The minimum hold may still be running. Its end then becomes the expiry.
    if let Some(holds) =
        holds.and_then(|holds| intersection(holds, Span { lo: now + 1, hi: i64::MAX }))
    {
        let mut blocking = state.clone();
        if let Some(lease) = blocking.leases.get_mut(name) {
            lease.ends = holds;
            lease.holds = None;
            lease.released = true;
        }
        next.push(blocking);
    }

    // It may also be over, or there is none.
    if holds.is_none_or(|holds| holds.lo <= now) {
        state.leases.remove(name);
        next.push(state);
    }

    next
}
