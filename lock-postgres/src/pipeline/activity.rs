//! Detects when the process is idle.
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

/// How long a process stays active after its last lease or call, so that it can sweep its rows.
/// The server retains them for `leasehold.memory()` after a ticket expires, and sweeps at most
/// every 4 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct IdleTracker {
    /// The leases that were not released.
    held: BTreeMap<LeaseId, HeldLease>,
    /// When a lease was last held, or a call was made.
    last_active: Timestamp,
}

#[derive(Debug)]
struct HeldLease {
    granted: Timestamp,
    ends: Timestamp,
}

impl IdleTracker {
    pub(super) const fn new(now: Timestamp) -> Self {
        Self { held: BTreeMap::new(), last_active: now }
    }

    /// Records a submission that has come.
    pub(super) fn record_arrival(&mut self, submission: &Submission) {
        self.last_active = self.last_active.max(submission.arrived_at);
    }

    /// Records a submission that was sent, with its response if it has one.
    pub(super) fn record_sent(
        &mut self,
        submission: &Submission,
        response: Option<&Response>,
        now: Timestamp,
    ) {
        self.last_active = now;
        let Some(id) = submission.id else { return };
        match (submission.op, submission.ttl, response) {
            ("release" | "leave", ..) | (_, _, Some(Response::Done(false))) => {
                self.held.remove(&id);
            }
            (_, Some(ttl), Some(Response::Granted(_) | Response::Done(true))) => {
                let lease = self.held.entry(id).or_insert(HeldLease { granted: now, ends: now });
                lease.ends = lease.ends.max(now + Duration::from_micros(ttl));
            }
            _ => {}
        }
    }

    pub(super) fn holds_leases(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn holds(&self, id: LeaseId, now: Timestamp) -> bool {
        self.held.get(&id).is_some_and(|lease| lease.ends > now)
    }

    /// The leases that have not ended, as pairs of grant time and id.
    pub(super) fn leases(&self, now: Timestamp) -> impl Iterator<Item = (Timestamp, LeaseId)> {
        let live = self.held.iter().filter(move |(_, lease)| lease.ends > now);
        live.map(|(id, lease)| (lease.granted, *id))
    }

    /// Records a sweep that began at this instant, and forgets the leases that had ended by then.
    pub(super) fn record_sweep(&mut self, swept: Timestamp) {
        if self.holds_leases() {
            self.held.retain(|_, lease| lease.ends > swept);
            self.last_active = swept;
        }
    }

    /// Whether a sweep that began at this instant was the last one that is needed.
    pub(super) fn is_idle(&self, swept: Timestamp) -> bool {
        swept.since(self.last_active) >= IDLE_TIMEOUT
    }
}
