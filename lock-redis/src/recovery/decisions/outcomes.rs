//! Records an operation's response that `admission.rs` has not accepted at once, and decides what
//! must follow.
//!
//! `Session::check_outcome` calls the function for the kind of response. Where the result is a
//! [`Reliance`], the caller may use its lease only after a heartbeat or a confirmation of the
//! primary.

use std::time::Duration;

use leasehold::{LeaseId, Result, Timestamp, Ttl, backend::Grant};

use super::{
    admission::{GRANT_DELAY, Verdict},
    context::Context,
    heartbeat_payload::Reason,
    reliance::{Purpose, Reliance},
};
use crate::timing::MAX_PREPUBLISHED_TTL;

/// What a response to a renewal means for the extended leases.
pub(crate) struct Renewal {
    /// Those that count as lost, because the server lacked them for a while before a reclaim.
    pub(crate) lost: Vec<LeaseId>,
    /// The work needed before holders may rely on the others.
    pub(crate) reliance: Option<Reliance>,
}

/// The work needed before a caller gets this grant. `None` if it can be returned immediately.
pub(crate) fn reliance_for_grant(
    cx: &mut Context<'_>,
    id: LeaseId,
    grant: Grant,
) -> Result<Option<Reliance>> {
    Reliance::if_needed(cx, Purpose::Grant(id), grant.since, grant.ttl.get(), vec![id])
}

/// The work needed before a waiter can accept a grant from a message, if any.
pub(crate) fn reliance_for_waiter(
    cx: &mut Context<'_>,
    sent: Timestamp,
    ttl: Ttl,
) -> Result<Option<Reliance>> {
    // The following heartbeat may register this process. Note the TTL first: at shutdown, a process
    // leaves the registry only if it has noted one.
    cx.leases.demand.note_ttl(ttl.get());
    Reliance::if_needed(cx, Purpose::QueueEntry, sent, ttl.get() + GRANT_DELAY, Vec::new())
}

/// Records a renewal that was sent at `sent`. The caller itself reports the leases that were
/// `not_found` as lost.
pub(crate) fn record_renewal(
    cx: &mut Context<'_>,
    sent: Timestamp,
    extended: &[(LeaseId, Ttl)],
    not_found: &[LeaseId],
) -> Result<Renewal> {
    let mut kept = Vec::new();
    let mut lost = Vec::new();
    let mut longest_ttl = Duration::ZERO;
    for &(id, ttl) in extended {
        cx.leases.record_extension(id, sent, ttl);
        if cx.leases.was_missed(id) {
            lost.push(id);
        } else {
            kept.push(id);
            longest_ttl = longest_ttl.max(ttl.get());
        }
    }

    // That a lease was not found counts only in the current epoch. The next one may have reclaimed
    // it since.
    if !not_found.is_empty() {
        cx.ensure_current()?;
    }
    for &id in not_found {
        cx.leases.record_failed_extension(id, cx.now);
    }

    if kept.is_empty() {
        // With kept leases, their `Reliance` checks the epoch. Without any, do it here.
        cx.ensure_current()?;
        return Ok(Renewal { lost, reliance: None });
    }
    let reliance = Reliance::if_needed(cx, Purpose::Renewal, sent, longest_ttl, kept)?;
    Ok(Renewal { lost, reliance })
}

/// Whether the server may lack these leases because of a flush: one of them has not expired yet.
pub(crate) fn may_be_flushed(cx: &Context<'_>, not_found: &[LeaseId]) -> bool {
    not_found.iter().filter_map(|id| cx.leases.held(*id)).any(|lease| lease.until > cx.now)
}

/// The verdict on an acquire that the quarantine has rejected.
pub(crate) fn verdict_on_rejection(cx: &mut Context<'_>) -> Verdict {
    if cx.server.epoch.is_open() {
        return Verdict::Outdated;
    }
    let awaited_sample = cx.server.epoch.status.awaited_sample.clone();
    Verdict::Closed(cx.server.reported_quarantine(cx.now), awaited_sample)
}

/// Adds the revocations of leases that had `left` to run to the next heartbeat. The manifests of
/// dead holders list revoked leases for some time, and would otherwise restore them.
pub(crate) fn add_revoked(cx: &mut Context<'_>, ids: &[LeaseId], left: Duration) {
    let until = cx.now + left + MAX_PREPUBLISHED_TTL + cx.server.settings.failover_margin;
    for id in ids {
        cx.server.revoked.add_own(id.expose_hex(), until);
    }
}

/// The reason for a heartbeat, unless another round's heartbeat has published these revocations.
pub(crate) fn reason_to_publish_revoked(cx: &Context<'_>, ids: &[LeaseId]) -> Option<Reason> {
    let has_unsent = ids.iter().any(|id| cx.server.revoked.is_unsent(&id.expose_hex()));
    has_unsent.then_some(Reason::Update)
}
