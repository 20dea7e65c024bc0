//! Tracks the leases and calls of this process, to detect when it is idle.
//!
//! Serverless databases suspend when they get no queries, and bill for the time they are awake. An
//! idle process therefore sends nothing.
//!
//! A process is idle once it has held no lease and made no call for [`IDLE_TIMEOUT`]. The leases
//! are inferred from the responses to its submissions.

use std::{collections::BTreeMap, time::Duration};

use leasehold::{LeaseId, Timestamp};

use super::submission::Submission;
use crate::protocol::Response;

/// How long a process stays active after its last lease or call. This is longer than the
/// 13 s for which the server retains its rows, so that its own sweeps can still delete them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Activity {
    /// The leases that were granted, and were not yet released, lost or forgotten.
    tracked: BTreeMap<LeaseId, TrackedLease>,
    /// When a lease was last held, or a call was made.
    last_active: Timestamp,
}

#[derive(Debug)]
struct TrackedLease {
    granted_at: Timestamp,
    expires_at: Timestamp,
}

impl Activity {
    pub(super) const fn new(now: Timestamp) -> Self {
        Self { tracked: BTreeMap::new(), last_active: now }
    }

    pub(super) fn record_arrival(&mut self, submission: &Submission) {
        self.last_active = self.last_active.max(submission.arrived_at);
    }

    /// Records the end of a submission's round trip. `response` is `None` if that has failed.
    pub(super) fn record_outcome(
        &mut self,
        submission: &Submission,
        response: Option<&Response>,
        now: Timestamp,
    ) {
        self.last_active = now;
        let Some(id) = submission.id else { return };

        let is_lost = response.is_some_and(Response::has_found_no_lease);
        let has_succeeded = response.is_some_and(Response::is_success);
        if is_lost || submission.kind.is_release_or_leave() {
            self.tracked.remove(&id);
        } else if has_succeeded && let Some(ttl) = submission.ttl {
            // A grant or a renewal.
            let new_lease = TrackedLease { granted_at: now, expires_at: now };
            let lease = self.tracked.entry(id).or_insert(new_lease);
            lease.expires_at = lease.expires_at.max(now + ttl);
        }
    }

    /// Whether any lease is tracked. It may have expired since the last `advance_to`.
    pub(super) fn tracks_leases(&self) -> bool {
        !self.tracked.is_empty()
    }

    pub(super) fn is_live(&self, id: LeaseId, now: Timestamp) -> bool {
        self.tracked.get(&id).is_some_and(|lease| lease.expires_at > now)
    }

    /// The leases that have not expired, as pairs of grant time and id.
    pub(super) fn live_leases(&self, now: Timestamp) -> impl Iterator<Item = (Timestamp, LeaseId)> {
        let live = self.tracked.iter().filter(move |(_, lease)| lease.expires_at > now);
        live.map(|(id, lease)| (lease.granted_at, *id))
    }

    /// Counts any tracked lease as activity until `now`, and then forgets those that have expired.
    pub(super) fn advance_to(&mut self, now: Timestamp) {
        if self.tracks_leases() {
            self.tracked.retain(|_, lease| lease.expires_at > now);
            self.last_active = now;
        }
    }

    pub(super) fn is_idle(&self, now: Timestamp) -> bool {
        !self.tracks_leases() && now.since(self.last_active) >= IDLE_TIMEOUT
    }
}
