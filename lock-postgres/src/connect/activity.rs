//! Whether this process has anything to do with the server.
//!
//! Some databases sleep when they get no query, and are billed by the time that they are awake. So
//! an idle process sends nothing, and keeps no connection, which a proxy might end without a word.

use std::{collections::BTreeMap, time::Duration};

use leasehold::{LeaseId, Timestamp};

use super::submission::Submission;
use crate::protocol::Answer;

/// So long after a lease or a waiter is gone, a sweep has deleted its rows. The server remembers
/// them for `leasehold.memory()` after a ticket has ended, and sweeps at most every 4 s.
const SWEPT_AFTER: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Activity {
    /// The end of each lease that was not released.
    held: BTreeMap<LeaseId, Timestamp>,
    /// When a lease was last held, or a call was made.
    last: Timestamp,
}

impl Activity {
    pub(super) const fn new(now: Timestamp) -> Self {
        Self { held: BTreeMap::new(), last: now }
    }

    /// Records a submission that has come.
    pub(super) fn came(&mut self, submission: &Submission) {
        self.last = self.last.max(submission.came);
    }

    /// Records a submission that was sent, with its answer if it has one.
    pub(super) fn sent(
        &mut self,
        submission: &Submission,
        answer: Option<&Answer>,
        now: Timestamp,
    ) {
        self.last = now;
        let Some(id) = submission.id else { return };
        match (submission.op, submission.ttl, answer) {
            ("release" | "leave", ..) | (_, _, Some(Answer::Done(false))) => {
                self.held.remove(&id);
            }
            (_, Some(ttl), Some(Answer::Granted(_) | Answer::Done(true))) => {
                let ends = self.held.entry(id).or_default();
                *ends = (now + Duration::from_micros(ttl)).max(*ends);
            }
            _ => {}
        }
    }

    pub(super) fn holds_leases(&self) -> bool {
        !self.held.is_empty()
    }

    /// Records a sweep that began at this instant, and forgets the leases that had ended by then.
    pub(super) fn record_sweep(&mut self, swept: Timestamp) {
        if self.holds_leases() {
            self.held.retain(|_, ends| *ends > swept);
            self.last = swept;
        }
    }

    /// Whether a sweep that began at this instant was the last one that is needed.
    pub(super) fn is_over(&self, swept: Timestamp) -> bool {
        swept.since(self.last) >= SWEPT_AFTER
    }
}
