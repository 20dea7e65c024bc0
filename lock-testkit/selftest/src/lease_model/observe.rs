//! The outcomes that change no lease: rejected acquires, and the results of `inspect`.

use std::sync::Arc;

use super::expiry::{from_now, intersection, is_live};
use super::{LockModel, LockState, QueueView};
use leasehold_testkit::history::{ContentionReason, LeaseRequest, LeaseView, Mode};

impl LockModel {
    /// Whether the backend may reject a request in this state, for `reason` if the response has
    /// one.
    pub(super) fn may_reject(
        &self,
        state: &LockState,
        request: &LeaseRequest,
        reason: Option<ContentionReason>,
        queue: QueueView,
    ) -> bool {
        if reason == Some(ContentionReason::Quarantine) || state.is_dead(request) {
            return true;
        }

        // A retry is rejected if its lease was released, and granted if it holds all its keys.
        let own_lease =
            |key: &Arc<str>| state.leases.get(&(Arc::clone(key), Arc::clone(&request.lease)));
        if request.keys.iter().any(|key| own_lease(key).is_some_and(|lease| lease.released)) {
            return true;
        }
        if is_live(state, request) {
            return false;
        }

        let holds_some_keys = request.keys.iter().any(|key| own_lease(key).is_some());
        let has_conflict =
            holds_some_keys || !request.keys.iter().all(|key| state.compatible(key, request));
        let has_waiter = queue.possible > 0;
        match reason {
            Some(ContentionReason::Lease) if self.policy.honest_reasons => has_conflict,
            Some(ContentionReason::Queue) if self.policy.honest_reasons => has_waiter,
            _ => has_conflict || has_waiter,
        }
    }

    /// Returns the state with its expiries narrowed by the result of an `inspect`, or `None` if the
    /// result does not match. It must list every unreleased lease, and only live ones.
    pub(super) fn apply_inspect(
        &self,
        state: &LockState,
        now: i64,
        key: &Arc<str>,
        views: &[LeaseView],
    ) -> Option<LockState> {
        let mut state = state.clone();
        let mut matched = 0;

        for ((lease_key, _), lease) in &mut state.leases {
            if lease_key != key {
                continue;
            }

            let view = views.iter().find(|view| Some(view.token) == lease.token);
            match view {
                Some(view) => {
                    matched += 1;
                    if view.mode.is_some_and(|mode: Mode| mode != lease.mode) {
                        return None;
                    }
                    if let Some(remaining) = view.remaining_ns {
                        let ends = from_now(now, self.slack.remaining(remaining));
                        lease.ends = intersection(lease.ends, ends)?;
                    }
                }
                None if lease.released => {}
                None => return None,
            }
        }

        (matched == views.len()).then_some(state)
    }
}
