//! A [`Submission`]: an encoded operation on its way to the server, with the caller that awaits it.

use std::{mem, time::Duration};

use leasehold::{Error, LeaseId, Result, Timestamp};
use tokio::sync::oneshot;

use crate::{
    error::unexpected,
    protocol::{Op, OpKind, Response},
};

/// The maximum number of keys per batch. Each takes a slot in the server's shared lock table.
pub(super) const MAX_BATCH_KEYS: usize = 64;

/// The order in which operations get into a full batch, so that waiters can't delay renewals.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Priority {
    /// Renewals.
    High,
    /// Most operations, including the request of a waiter that the server has woken.
    Normal,
    /// Joining a key's queue, polling, leaving the queue, and restoring a minimum hold.
    Low,
}

/// An encoded operation, with the fields that the worker needs without parsing its JSON.
pub(super) struct Submission {
    pub(super) json: String,
    pub(super) kind: OpKind,
    pub(super) id: Option<LeaseId>,
    pub(super) ttl: Option<Duration>,
    /// The time until the deadline of a request that queues.
    pub(super) wait: Option<Duration>,
    pub(super) min_hold: Option<Duration>,
    pub(super) arrived_at: Timestamp,
    /// The position in the order of arrival, which the backlog assigns.
    pub(super) sequence: u64,
    pub(super) priority: Priority,
    /// How much of [`MAX_BATCH_KEYS`] the operation takes up.
    pub(super) weight: usize,
    /// Whether the operation is a `try_acquire`, or the first request of a waiter.
    pub(super) is_new_request: bool,
    /// Whether the caller keeps waiting after `response_timeout`.
    ignores_timeout: bool,
    caller: Caller,
}

/// Who gets the response to a submission.
enum Caller {
    /// The operation is sent although nobody needs its response.
    Nobody,
    /// The channel is closed if the caller has dropped its future.
    Waiting(oneshot::Sender<Result<Response>>),
    /// The caller was given a timeout error.
    TimedOut,
}

impl Submission {
    pub(super) fn new(
        priority: Priority,
        op: &Op<'_>,
        caller: Option<oneshot::Sender<Result<Response>>>,
        now: Timestamp,
    ) -> Result<Self> {
        let terms = op.terms.as_ref();
        let wait = terms.and_then(|terms| terms.wait);
        let min_hold = terms.and_then(|terms| terms.min_hold).filter(|micros| *micros > 0);

        // A listing reads many keys, so it counts as a whole batch.
        let weight = if op.page.is_some() { MAX_BATCH_KEYS } else { op.keys.len().max(1) };

        Ok(Self {
            json: serde_json::to_string(op).map_err(|error| unexpected(&error))?,
            kind: op.kind,
            id: op.id,
            ttl: op.ttl.map(Duration::from_micros),
            wait: wait.map(Duration::from_micros),
            min_hold: min_hold.map(Duration::from_micros),
            arrived_at: now,
            sequence: 0,
            priority,
            weight,
            is_new_request: op.kind == OpKind::Acquire && !op.is_follow_up,
            ignores_timeout: op.ignores_timeout,
            caller: caller.map_or(Caller::Nobody, Caller::Waiting),
        })
    }

    /// Whether the operation should still be sent, which it should unless its caller has given up.
    pub(super) fn is_wanted(&self) -> bool {
        match &self.caller {
            Caller::Nobody => true,
            Caller::Waiting(caller) => !caller.is_closed(),
            Caller::TimedOut => false,
        }
    }

    /// Whether this is the release for a dropped request or guard.
    pub(super) const fn is_cleanup(&self) -> bool {
        // A release ignores the timeout only if the locker runs it in the background.
        let is_in_background = self.ignores_timeout || !self.has_caller();
        self.kind.is_release_or_leave() && is_in_background
    }

    const fn has_caller(&self) -> bool {
        matches!(self.caller, Caller::Waiting(_))
    }

    /// Gives the caller a timeout `error`, unless it ignores timeouts or the server is known to be
    /// working. A health check fails even then, since a server whose commits stall is not ready.
    pub(super) fn time_out(&mut self, error: &Error, server_is_working: bool) {
        let waits_for_slow_server = server_is_working && self.kind != OpKind::Health;
        if self.ignores_timeout || waits_for_slow_server || !self.has_caller() {
            return;
        }

        if let Caller::Waiting(caller) = mem::replace(&mut self.caller, Caller::TimedOut) {
            let _caller_may_be_gone = caller.send(Err(error.clone()));
        }
    }

    pub(super) fn respond(self, response: Result<Response>) {
        if let Caller::Waiting(caller) = self.caller {
            let _caller_may_be_gone = caller.send(response);
        }
    }
}
