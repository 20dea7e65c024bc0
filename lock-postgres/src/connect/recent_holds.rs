//! Remembers this process's minimum holds, so that it can restore those that a failover has lost.
//!
//! A job's mark is such a hold, and each host that sees one sets a copy of its own.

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
}

#[derive(Clone, Serialize, Deserialize)]
struct Terms {
    ttl: u64,
    lim: Option<u32>,
    permits: u32,
    holder: String,
    client: String,
}

/// What is read back from the JSON of a submission.
#[derive(Deserialize)]
struct Sent {
    keys: Vec<String>,
    #[serde(flatten)]
    terms: Option<Terms>,
}

#[derive(Serialize)]
struct Restore<'a> {
    op: &'static str,
    id: String,
    hold: u64,
    #[serde(flatten)]
    kept: &'a Hold,
}

impl RecentHolds {
    /// Records the response to a submission. `stored_at` is the server's time of its batch.
    pub(super) fn record(
        &mut self,
        submission: &Submission,
        response: &Response,
        stored_at: u64,
        now: Timestamp,
    ) {
        let Some(id) = submission.id else { return };
        let is_known = self.holds.contains_key(&id);
        if !is_known && submission.hold.is_zero() {
            return;
        }
        let read = || serde_json::from_str::<Sent>(&submission.json).ok();

        match (submission.op, response) {
            (_, Response::Granted(granted)) if !is_known => {
                let Some(Sent { keys, terms: Some(terms) }) = read() else { return };
                let ends = (now + submission.hold).before(granted.age());
                let hold = |key| Hold {
                    keys: [key],
                    terms: terms.clone(),
                    stored_at,
                    is_released: false,
                    ends,
                };
                self.holds.insert(id, keys.into_iter().map(hold).collect());
            }
            (op @ ("release" | "restore"), Response::Done(true)) => {
                let keys = read().map(|sent| sent.keys).unwrap_or_default();
                let holds = self.holds.get_mut(&id).into_iter().flatten();
                for hold in holds.filter(|hold| keys == hold.keys) {
                    hold.stored_at = stored_at;
                    hold.is_released |= op == "release";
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
        all.filter_map(|(id, hold)| submission(id, hold, hold.ends.since(now), now)).collect()
    }
}

fn submission(id: LeaseId, kept: &Hold, left: Duration, now: Timestamp) -> Option<Submission> {
    let op = Op { id: Some(id), ..Op::named("restore") };
    let restore = Restore { op: op.op, id: id.expose_hex(), hold: micros(left), kept };

    // They yield to renewals, since a process can have many.
    let mut submission = Submission::new(Priority::Waiting, &op, None, now).ok()?;
    submission.json = serde_json::to_string(&restore).ok()?;
    Some(submission)
}
