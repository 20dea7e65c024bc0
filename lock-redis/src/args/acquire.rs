//! The arguments of an acquire: [`AcquireArgs`] for the request, and a [`Ticket`] if it may queue.
//!
//! A *record* is the Redis value that holds the state of a lock key. A *claim* is the part of it
//! that comes from the request: the lease id, the minimum hold and the holder.

use std::{iter, sync::Arc, time::Duration};

use leasehold::{
    __internal::hold_outlasts_ttl,
    LeaseId, Timestamp,
    backend::{AcquireRequest, ResumeRequest},
};

use super::{dispatch::Dispatch, micros, push_id, push_number};
use crate::{key::Keyspace, scripts::MAX_FAST_TTL};

/// A request, with the arguments of `acquire.lua` that depend only on the request.
#[derive(Debug)]
pub(crate) struct AcquireArgs {
    pub(crate) request: AcquireRequest,
    /// `<Redis key>\n` for each record, and then the claim. One buffer saves allocations.
    text: String,
    /// The offset in `text` at which the first Redis key ends.
    first_record_end: usize,
    /// The offset at which the claim begins.
    claim_start: usize,
    /// The lease to replace, if these are the arguments of `resume.lua`.
    pub(crate) resumes: Option<LeaseId>,
    /// Whether the request was sent, or withdrawn by a cancelled caller.
    pub(crate) dispatch: Dispatch,
}

impl AcquireArgs {
    pub(crate) fn new(request: &AcquireRequest, keyspace: &Keyspace) -> Self {
        let mut text = String::with_capacity(160);
        let mut first_record_end = None;
        for key in request.keys() {
            keyspace.push_record(&mut text, key);
            first_record_end.get_or_insert(text.len());
            text.push('\n');
        }

        let first_record_end = first_record_end.unwrap_or_default();
        let claim_start = text.len();
        push_claim(&mut text, request);
        Self {
            request: request.clone(),
            text,
            first_record_end,
            claim_start,
            resumes: None,
            dispatch: Dispatch::default(),
        }
    }

    /// The arguments for taking over a detached lease.
    pub(crate) fn resuming(request: &ResumeRequest, keyspace: &Keyspace) -> Self {
        Self { resumes: Some(request.from()), ..Self::new(request.to(), keyspace) }
    }

    /// The Redis key of the first record. Most requests have only one.
    pub(crate) fn record(&self) -> &str {
        &self.text[..self.first_record_end]
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &str> {
        let others = &self.text[self.first_record_end + 1..self.claim_start];
        iter::once(self.record()).chain(others.split_terminator('\n'))
    }

    pub(crate) fn claim(&self) -> &str {
        &self.text[self.claim_start..]
    }

    /// Whether this lease needs no record after its release. It needs one to reject a later acquire
    /// with the same id, or to enforce a minimum hold.
    pub(crate) fn needs_no_record(&self) -> bool {
        self.request.has_single_use_id() && self.request.min_hold().is_none()
    }

    /// Whether `group.lua`, which runs a batch of simple operations, can execute this request.
    pub(crate) fn fits_group(&self) -> bool {
        let request = &self.request;
        request.mode().is_exclusive()
            && request.keys().len() == 1
            && request.ttl().get() <= MAX_FAST_TTL
            && !hold_outlasts_ttl(request)
            && self.resumes.is_none()
    }
}

/// Appends the claim: `<id> <minimum hold in µs, or 0> - <holder>`. The dash is a column of the
/// record that only scripts fill in.
fn push_claim(text: &mut String, request: &AcquireRequest) {
    push_id(text, request.id());
    match request.min_hold() {
        None => text.push_str(" 0 - "),
        Some(hold) => {
            text.push(' ');
            let rounded_up = micros(hold + Duration::from_nanos(999));
            push_number(text, rounded_up);
            text.push_str(" - ");
        }
    }
    request.holder().encode_to(text);
}

/// What a waiter's call does with its queue entry, if the key is not granted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TicketKind {
    /// Adds or renews the entry, which then lasts for `ttl`.
    Stay { ttl: Duration },
    /// Removes the entry, because this is the waiter's last call.
    Leave,
}

/// The extra arguments of an acquire that joins, stays in or leaves the key's queue.
#[derive(Clone, Debug)]
pub(crate) struct Ticket {
    pub(crate) kind: TicketKind,
    /// The waiter's deadline, at which the entry ends in any case.
    pub(crate) until: Timestamp,
    /// The pub/sub channel on which the waiter's process listens for the grant.
    pub(crate) channel: Arc<str>,
    /// A call may also renew the entries of the *line*: all of this process's waiters for the key.
    /// This is then the latest of their deadlines.
    pub(crate) line_until: Option<Timestamp>,
}

impl Ticket {
    pub(crate) const fn is_last(&self) -> bool {
        matches!(self.kind, TicketKind::Leave)
    }

    /// The script's argument for the TTL of an entry that must end by `until`, in µs. The script
    /// removes the entry if this is zero.
    pub(crate) fn left(&self, until: Timestamp, now: Timestamp) -> u64 {
        match self.kind {
            TicketKind::Stay { ttl } => micros(ttl.min(until.since(now))).max(1),
            TicketKind::Leave => 0,
        }
    }

    /// Appends `<TTL> <channel>`, for a call at `now`.
    pub(crate) fn push(&self, text: &mut String, now: Timestamp) {
        push_number(text, self.left(self.until, now));
        text.push(' ');
        text.push_str(&self.channel);
    }
}
