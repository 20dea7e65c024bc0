//! A queued operation and the channel for its response.

use std::time::Duration;

use leasehold::{Error, LeaseId, Result, Timestamp};
use tokio::sync::oneshot;

use crate::{
    error::unexpected,
    protocol::{Op, Response},
};

/// The maximum number of keys per batch. Each takes a slot in the server's shared lock table.
pub(super) const MAX_BATCH_KEYS: usize = 64;

/// The order in which operations get into a full batch, so that waiters can't delay renewals.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Priority {
    Renewal,
    /// All other operations, including the request of a waiter that was woken.
    Usual,
    /// Joining a queue, polling, leaving it, and restoring a minimum hold.
    Waiting,
}

/// An encoded operation, with the fields that the worker needs without parsing its JSON.
pub(super) struct Submission {
    pub(super) json: String,
    pub(super) op: &'static str,
    pub(super) id: Option<LeaseId>,
    pub(super) ttl: Option<u64>,
    pub(super) wait: Duration,
    /// The minimum hold, or zero.
    pub(super) hold: Duration,
    pub(super) arrived_at: Timestamp,
    /// A submission that arrives later has a greater number.
    pub(super) number: u64,
    pub(super) priority: Priority,
    /// How many keys it counts as in a batch. A listing fills a whole one.
    pub(super) keys: usize,
    /// Whether it is a `try_acquire`, or the first request of a waiter.
    pub(super) is_new_request: bool,
    ignores_timeout: bool,
    /// Whether its caller was already given a timeout error.
    is_abandoned: bool,
    caller: Option<oneshot::Sender<Result<Response>>>,
}

impl Submission {
    pub(super) fn new(
        priority: Priority,
        op: &Op<'_>,
        caller: Option<oneshot::Sender<Result<Response>>>,
        now: Timestamp,
    ) -> Result<Self> {
        let terms = op.terms.as_ref();
        Ok(Self {
            json: serde_json::to_string(op).map_err(|error| unexpected(&error))?,
            op: op.op,
            id: op.id,
            ttl: op.ttl,
            wait: Duration::from_micros(terms.and_then(|terms| terms.wait).unwrap_or(0)),
            hold: Duration::from_micros(terms.and_then(|terms| terms.hold).unwrap_or(0)),
            arrived_at: now,
            number: 0,
            priority,
            keys: op.page.as_ref().map_or(op.keys.len().max(1), |_| MAX_BATCH_KEYS),
            is_new_request: op.op == "acquire" && !op.is_follow_up,
            ignores_timeout: op.ignores_timeout,
            is_abandoned: false,
            caller,
        })
    }

    pub(super) fn is_wanted(&self) -> bool {
        !self.is_abandoned && self.caller.as_ref().is_none_or(|caller| !caller.is_closed())
    }

    /// Whether it is the release for a dropped request or guard, for which no caller waits.
    pub(super) fn is_cleanup(&self) -> bool {
        matches!(self.op, "leave" | "release") && (self.ignores_timeout || self.caller.is_none())
    }

    /// Fails its caller, unless that ignores the timeout or the server is still working. A health
    /// check fails even then, since a server whose commits stall is not ready.
    pub(super) fn overdue(&mut self, error: &Error, server_is_working: bool) {
        let keeps_waiting = self.ignores_timeout || server_is_working && self.op != "health";
        if let Some(caller) = self.caller.take_if(|_| !keeps_waiting) {
            self.is_abandoned = true;
            let _caller_may_be_gone = caller.send(Err(error.clone()));
        }
    }

    pub(super) fn respond(self, response: Result<Response>) {
        let _caller_may_be_gone = self.caller.map(|caller| caller.send(response));
    }
}
