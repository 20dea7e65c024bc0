//! Remembers this process's minimum holds, so that it can restore those that a failover has lost.
//!
//! A minimum hold blocks its key for a set time, even after its lease is released. Periodic jobs
//! use one to mark a run as done, so a lost hold could make a job run twice.
//!
//! [`RecentHolds::record`] follows each hold through its grant, downgrades and release. It parses
//! the details from the submission's JSON, so that other operations need not keep a copy of them.
//! When a reply shows a new *quarantine*, the time after a failover in which the server grants
//! nothing, [`RecentHolds::restores_due`] returns a `Restore` operation for each hold.

use std::collections::BTreeMap;

use leasehold::{LeaseId, Timestamp};
use serde::{Deserialize, Serialize};

use super::submission::{Priority, Submission};
use crate::protocol::{EXCLUSIVE_LIMIT, Op, OpKind, Reply, Response, micros};

#[derive(Default)]
pub(super) struct RecentHolds {
    /// A request has one hold for each of its keys.
    holds: BTreeMap<LeaseId, Vec<Hold>>,
    /// The quarantine for which the restores were last submitted.
    submitted_for: Option<QuarantineId>,
}

/// Identifies a quarantine by its end on the server's clock.
#[derive(Clone, Copy, PartialEq, Eq)]
struct QuarantineId(u64);

impl QuarantineId {
    const fn of(reply: &Reply) -> Self {
        Self(reply.now + reply.quarantine)
    }
}

/// The minimum hold on one key. Its serialized fields are part of a [`RestoreOp`].
#[derive(Serialize)]
struct Hold {
    keys: [String; 1],
    #[serde(flatten)]
    terms: LeaseTerms,
    /// When the server last stored the hold, on the server's clock.
    stored_at: u64,
    is_released: bool,
    #[serde(skip)]
    ends_at: Timestamp,
    /// The last quarantine in which the hold's restore got a response. A second restore in the same
    /// quarantine could undo a revocation.
    #[serde(skip)]
    restored_in: Option<QuarantineId>,
}

/// The fields that a restore copies from the original request.
#[derive(Clone, Serialize, Deserialize)]
struct LeaseTerms {
    ttl: u64,
    /// The mode, encoded as described at [`EXCLUSIVE_LIMIT`].
    #[serde(rename = "lim")]
    limit: Option<u32>,
    permits: u32,
    #[serde(rename = "holder")]
    encoded_holder: String,
}

/// The fields that are parsed from a request's JSON.
#[derive(Deserialize)]
struct SentRequest {
    keys: Vec<String>,
    #[serde(flatten)]
    terms: Option<LeaseTerms>,
}

/// The fields that are parsed from the JSON of a later operation on the lease.
#[derive(Deserialize)]
struct SentChange {
    keys: Vec<String>,
    /// The permits that a downgrade keeps. `None` if a writer becomes a reader, which has one.
    permits: Option<u32>,
}

/// What an operation does to a remembered hold.
#[derive(Clone, Copy, PartialEq)]
enum Change {
    Release,
    Restore,
    Downgrade { permits: u32 },
}

/// The JSON of the operation `Restore`.
#[derive(Serialize)]
struct RestoreOp<'a> {
    op: OpKind,
    id: String,
    /// What is left of the hold, in microseconds.
    #[serde(rename = "hold")]
    remaining: u64,
    #[serde(flatten)]
    stored: &'a Hold,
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

        if self.holds.contains_key(&id) {
            self.update(id, submission, response, reply);
        } else if let Some(min_hold) = submission.min_hold
            && let Response::Granted(granted) = response
        {
            // The hold began with the lease, so the lease's age is subtracted.
            let end_if_new = now + min_hold;
            let ends_at = end_if_new.before(granted.age());
            self.insert(id, submission, reply, ends_at);
        }
    }

    /// Remembers the holds of a request that was just granted.
    fn insert(&mut self, id: LeaseId, request: &Submission, reply: &Reply, ends_at: Timestamp) {
        let Ok(SentRequest { keys, terms: Some(terms) }) = serde_json::from_str(&request.json)
        else {
            return;
        };

        let hold_on = |key| Hold {
            keys: [key],
            terms: terms.clone(),
            stored_at: reply.now,
            is_released: false,
            ends_at,
            restored_in: None,
        };
        self.holds.insert(id, keys.into_iter().map(hold_on).collect());
    }

    /// Applies a later operation with the id of a remembered request.
    fn update(&mut self, id: LeaseId, submission: &Submission, response: &Response, reply: &Reply) {
        match submission.kind {
            // No caller has received the grant, so its holds end with it.
            OpKind::Leave => return drop(self.holds.remove(&id)),
            OpKind::Release | OpKind::Restore | OpKind::Downgrade => {}
            _ => return,
        }
        let Response::Done(has_succeeded) = *response else { return };
        let Ok(SentChange { keys, permits }) = serde_json::from_str(&submission.json) else {
            return;
        };
        let change = match submission.kind {
            OpKind::Release => Change::Release,
            OpKind::Restore => Change::Restore,
            _ => Change::Downgrade { permits: permits.unwrap_or(1) },
        };

        let holds = self.holds.get_mut(&id).into_iter().flatten();
        for hold in holds.filter(|hold| keys == hold.keys) {
            if change == Change::Restore {
                hold.restored_in = Some(QuarantineId::of(reply));
            }
            if has_succeeded {
                hold.apply(change, reply);
            }
        }
    }

    pub(super) fn forget_ended(&mut self, now: Timestamp) {
        self.holds.retain(|_, holds| holds.iter().any(|hold| hold.ends_at > now));
    }

    /// Call this after a failed round trip, since restores may have failed with it.
    pub(super) const fn make_restores_due_again(&mut self) {
        self.submitted_for = None;
    }

    /// Returns a restore for each hold, once per quarantine. The server decides which of the holds
    /// it has lost.
    pub(super) fn restores_due(&mut self, reply: &Reply, now: Timestamp) -> Vec<Submission> {
        let quarantine = QuarantineId::of(reply);
        if reply.quarantine == 0 || self.submitted_for == Some(quarantine) {
            return Vec::new();
        }
        self.submitted_for = Some(quarantine);
        self.forget_ended(now);

        let mut restores = Vec::new();
        for (id, holds) in &self.holds {
            let due = holds.iter().filter(|hold| hold.restored_in != Some(quarantine));
            restores.extend(due.filter_map(|hold| hold.to_restore(*id, now)));
        }
        restores
    }
}

impl Hold {
    /// Records a change that the server has made.
    fn apply(&mut self, change: Change, reply: &Reply) {
        self.stored_at = reply.now;
        match change {
            Change::Release => self.is_released = true,
            Change::Restore => {}
            Change::Downgrade { permits } => {
                // A writer becomes a reader, which has no limit.
                if self.terms.limit == Some(EXCLUSIVE_LIMIT) {
                    self.terms.limit = None;
                }
                self.terms.permits = permits;
            }
        }
    }

    fn to_restore(&self, id: LeaseId, now: Timestamp) -> Option<Submission> {
        // The priority is low, so that many restores can't delay the renewals.
        let op = Op { id: Some(id), ..Op::new(OpKind::Restore) };
        let mut submission = Submission::new(Priority::Low, &op, None, now).ok()?;

        // An `Op` lacks the fields of a restore, so its JSON is replaced.
        let remaining = micros(self.ends_at.since(now));
        let restore =
            RestoreOp { op: OpKind::Restore, id: id.expose_hex(), remaining, stored: self };
        submission.json = serde_json::to_string(&restore).ok()?;
        Some(submission)
    }
}
