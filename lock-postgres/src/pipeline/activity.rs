//! Detects when the process is idle.
//!
//! Serverless databases suspend when they get no queries, and bill for the time they are awake. An
//! idle process therefore sends nothing.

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
    held: BTreeMap<LeaseId, Term>,
    /// When a lease was last held, or a call was made.
    last: Timestamp,
}

#[derive(Debug)]
struct Term {
    granted: Timestamp,
    ends: Timestamp,
}

impl IdleTracker {
    pub(super) const fn new(now: Timestamp) -> Self {
        Self { held: BTreeMap::new(), last: now }
    }

    /// Records a submission that has come.
    pub(super) fn record_arrival(&mut self, submission: &Submission) {
        self.last = self.last.max(submission.arrived_at);
    }

    /// Records a submission that was sent, with its response if it has one.
    pub(super) fn record_sent(
        &mut self,
        submission: &Submission,
        response: Option<&Response>,
        now: Timestamp,
    ) {
        self.last = now;
        let Some(id) = submission.id else { return };
        match (submission.op, submission.ttl, response) {
            ("release" | "leave", ..) | (_, _, Some(Response::Done(false))) => {
                self.held.remove(&id);
            }
            (_, Some(ttl), Some(Response::Granted(_) | Response::Done(true))) => {
                let term = self.held.entry(id).or_insert(Term { granted: now, ends: now });
                term.ends = term.ends.max(now + Duration::from_micros(ttl));
            }
            _ => {}
        }
    }

    pub(super) fn holds_leases(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn holds(&self, id: LeaseId, now: Timestamp) -> bool {
        self.held.get(&id).is_some_and(|term| term.ends > now)
    }

    /// The leases that have not ended, each after the instant of its grant.
    pub(super) fn leases(&self, now: Timestamp) -> impl Iterator<Item = (Timestamp, LeaseId)> {
        let live = self.held.iter().filter(move |(_, term)| term.ends > now);
        live.map(|(id, term)| (term.granted, *id))
    }

    /// Records a sweep that began at this instant, and forgets the leases that had ended by then.
    pub(super) fn record_sweep(&mut self, swept: Timestamp) {
        if self.holds_leases() {
            self.held.retain(|_, term| term.ends > swept);
            self.last = swept;
        }
    }

    /// Whether a sweep that began at this instant was the last one that is needed.
    pub(super) fn is_idle(&self, swept: Timestamp) -> bool {
        swept.since(self.last) >= IDLE_TIMEOUT
    }
}
