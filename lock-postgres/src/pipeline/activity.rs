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

/// How long a process stays active after its last lease or call. That lets one of its periodic
/// sweeps delete the rows that it has left, which the server retains for up to 13 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Activity {
    /// The leases that were not released.
    held: BTreeMap<LeaseId, HeldLease>,
    /// When a lease was last held, or a call was made.
    last_active: Timestamp,
}

#[derive(Debug)]
struct HeldLease {
    granted_at: Timestamp,
    expires_at: Timestamp,
}

impl Activity {
    pub(super) const fn new(now: Timestamp) -> Self {
        Self { held: BTreeMap::new(), last_active: now }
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

        let is_lost = matches!(response, Some(Response::Done(false)));
        let has_succeeded = matches!(response, Some(Response::Granted(_) | Response::Done(true)));
        if is_lost || submission.kind.is_release_or_leave() {
            self.held.remove(&id);
        } else if has_succeeded && let Some(ttl) = submission.ttl {
            // A grant or a renewal.
            let new_lease = HeldLease { granted_at: now, expires_at: now };
            let lease = self.held.entry(id).or_insert(new_lease);
            lease.expires_at = lease.expires_at.max(now + ttl);
        }
    }

    /// Whether any lease is tracked, including expired ones that are not forgotten yet.
    pub(super) fn holds_leases(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn holds(&self, id: LeaseId, now: Timestamp) -> bool {
        self.held.get(&id).is_some_and(|lease| lease.expires_at > now)
    }

    /// The leases that have not expired, as pairs of grant time and id.
    pub(super) fn leases(&self, now: Timestamp) -> impl Iterator<Item = (Timestamp, LeaseId)> {
        let live = self.held.iter().filter(move |(_, lease)| lease.expires_at > now);
        live.map(|(id, lease)| (lease.granted_at, *id))
    }

    /// Forgets the leases that have expired. They count as activity until `now`.
    pub(super) fn forget_expired(&mut self, now: Timestamp) {
        if self.holds_leases() {
            self.held.retain(|_, lease| lease.expires_at > now);
            self.last_active = now;
        }
    }

    /// Call [`forget_expired`](Self::forget_expired) first, which counts the held leases.
    pub(super) fn is_idle(&self, now: Timestamp) -> bool {
        now.since(self.last_active) >= IDLE_TIMEOUT
    }
}
