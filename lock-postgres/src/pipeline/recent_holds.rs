//! Remembers this process's minimum holds, so that it can restore those that a failover has lost. A
//! job's mark is such a hold, and each host that sees one sets a copy of its own.
//!
//! [`RecentHolds::record`] follows each hold through its grant, downgrades and release, and reads
//! its terms back from the submission's JSON. When a reply shows a new quarantine,
//! [`RecentHolds::take_due`] returns a `restore` operation for each hold.

use std::{collections::BTreeMap, time::Duration};

use leasehold::{LeaseId, Timestamp};
use serde::{Deserialize, Serialize};

use super::submission::{Priority, Submission};
use crate::protocol::{Op, Reply, Response, micros};

#[derive(Default)]
pub(super) struct RecentHolds {
    /// One for each key of a request.
    holds: BTreeMap<LeaseId, Vec<Hold>>,
    /// The end of the quarantine for which they were submitted, on the server's clock.
    restored_for: Option<u64>,
}

/// The fields of the operation `restore` that a hold keeps.
#[derive(Serialize)]
struct Hold {
    keys: [String; 1],
    #[serde(flatten)]
    terms: Terms,
    /// When the server last stored it, on the server's clock.
    stored_at: u64,
    is_released: bool,
    #[serde(skip)]
    ends: Timestamp,
    /// The end of the last quarantine in which its `restore` got a response. It is not restored
    /// twice in one quarantine, since that would undo a revocation.
    #[serde(skip)]
    settled_for: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Terms {
    ttl: u64,
    lim: Option<u32>,
    permits: u32,
    holder: String,
}

/// The fields that are read back from a request's JSON.
#[derive(Deserialize)]
struct SentRequest {
    keys: Vec<String>,
    #[serde(flatten)]
    terms: Option<Terms>,
}

/// The field that is read back from a downgrade's JSON.
#[derive(Deserialize)]
struct SentDowngrade {
    permits: Option<u32>,
}

/// The JSON of the operation `restore`.
#[derive(Serialize)]
struct Restore<'a> {
    op: &'static str,
    id: String,
    hold: u64,
    #[serde(flatten)]
    kept: &'a Hold,
}

impl RecentHolds {
    /// Records the response to a submission. `reply` is that of its batch.
    pub(super) fn record(
        &mut self,
        submission: &Submission,
        response: &Response,
        reply: &Reply,
        now: Timestamp,
    ) {
        let Some(id) = submission.id else { return };
        let is_known = self.holds.contains_key(&id);
        if !is_known && submission.hold.is_zero() {
            return;
        }
        let read = || serde_json::from_str::<SentRequest>(&submission.json).ok();

        match (submission.op, response) {
            (_, Response::Granted(granted)) if !is_known => {
                let Some(SentRequest { keys, terms: Some(terms) }) = read() else { return };
                let ends = (now + submission.hold).before(granted.age());
                let hold = |key| Hold {
                    keys: [key],
                    terms: terms.clone(),
                    stored_at: reply.now,
                    is_released: false,
                    ends,
                    settled_for: None,
                };
                self.holds.insert(id, keys.into_iter().map(hold).collect());
            }
            ("release" | "restore" | "downgrade", &Response::Done(is_done)) => {
                let keys = read().map(|sent| sent.keys).unwrap_or_default();
                let holds = self.holds.get_mut(&id).into_iter().flatten();
                for hold in holds.filter(|hold| keys == hold.keys) {
                    hold.record(submission, is_done, reply);
                }
            }
            // No caller has received the grant.
            ("leave", _) => drop(self.holds.remove(&id)),
            _ => {}
        }
    }

    pub(super) fn forget_ended(&mut self, now: Timestamp) {
        self.holds.retain(|_, holds| holds.iter().any(|hold| hold.ends > now));
    }

    /// After a failure, the submissions that restore holds may not have arrived.
    pub(super) const fn record_failure(&mut self) {
        self.restored_for = None;
    }

    /// A submission for each hold, if the reply shows a new quarantine. The server decides which of
    /// them it has lost.
    pub(super) fn take_due(&mut self, reply: &Reply, now: Timestamp) -> Vec<Submission> {
        let end = reply.now + reply.quarantine;
        if reply.quarantine == 0 || self.restored_for.replace(end) == Some(end) {
            return Vec::new();
        }

        self.forget_ended(now);
        let all = self.holds.iter().flat_map(|(id, holds)| holds.iter().map(|hold| (*id, hold)));
        all.filter(|(_, hold)| hold.settled_for != Some(end))
            .filter_map(|(id, hold)| restore_submission(id, hold, hold.ends.since(now), now))
            .collect()
    }
}

impl Hold {
    fn record(&mut self, submission: &Submission, is_done: bool, reply: &Reply) {
        if submission.op == "restore" {
            self.settled_for = Some(reply.now + reply.quarantine);
        }
        if !is_done {
            return;
        }

        self.stored_at = reply.now;
        self.is_released |= submission.op == "release";
        if submission.op == "downgrade"
            && let Ok(SentDowngrade { permits }) = serde_json::from_str(&submission.json)
        {
            self.terms.lim = self.terms.lim.filter(|limit| *limit > 0);
            self.terms.permits = permits.unwrap_or(1);
        }
    }
}

fn restore_submission(
    id: LeaseId,
    kept: &Hold,
    left: Duration,
    now: Timestamp,
) -> Option<Submission> {
    let op = Op { id: Some(id), ..Op::named("restore") };
    let restore = Restore { op: op.op, id: id.expose_hex(), hold: micros(left), kept };

    // They yield to renewals, since a process can have many.
    let mut submission = Submission::new(Priority::Waiting, &op, None, now).ok()?;
    submission.json = serde_json::to_string(&restore).ok()?;
    Some(submission)
}
