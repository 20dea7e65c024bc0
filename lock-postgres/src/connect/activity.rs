//! Whether this process has anything to do with the server.
//!
//! Some databases sleep when they get no query, and are billed by the time that they are awake. So
//! an idle process sends nothing, and makes no connection.

use std::{collections::BTreeMap, time::Duration};

use leasehold::{LeaseId, Timestamp};

use super::backlog::Job;
use crate::protocol::Answer;

/// By then a sweep deletes the rows of a lease or a waiter that is gone. The server remembers them
/// for `leasehold.memory()` after a ticket has ended, and sweeps at most every 4 s.
const SWEPT_AFTER: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Activity {
    /// The end of each lease that was not released.
    held: BTreeMap<LeaseId, Timestamp>,
    /// When a lease was last held, or asked for.
    last: Timestamp,
}

impl Activity {
    pub(super) const fn new(now: Timestamp) -> Self {
        Self { held: BTreeMap::new(), last: now }
    }

    /// Takes note of a job that was sent, with its answer if it has one. Returns whether it may
    /// have left a row.
    pub(super) fn sent(&mut self, job: &Job, answer: Option<&Answer>, now: Timestamp) -> bool {
        let Some(id) = job.id else { return false };
        self.last = now;
        match (job.op, job.ttl, answer) {
            ("release" | "leave", ..) | (_, _, Some(Answer::Done(false))) => {
                self.held.remove(&id);
            }
            (_, Some(ttl), Some(Answer::Granted(_) | Answer::Done(true))) => {
                let ends = self.held.entry(id).or_default();
                *ends = (now + Duration::from_micros(ttl)).max(*ends);
            }
            _ => {}
        }
        true
    }

    /// Whether a sweep that began at this instant was the last one that is needed.
    pub(super) fn is_over(&mut self, swept: Timestamp) -> bool {
        if !self.held.is_empty() {
            self.held.retain(|_, ends| *ends > swept);
            self.last = swept;
        }
        swept.since(self.last) >= SWEPT_AFTER
    }
}
