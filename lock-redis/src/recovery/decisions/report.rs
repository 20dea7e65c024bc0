//! Selects the steps of a *report*, which brings a server up to date with this process's leases.
//!
//! Usually that is a single heartbeat. If the server may lack leases, the steps are these, and each
//! is skipped if it has nothing to do, except the last. Revocations are read only after an
//! announcement, whose response shows whether there are any:
//!
//! ```text
//! Announcement ──> Revocations ──> Leases ──> Settlement
//! ```

use leasehold::Result;

use super::{
    context::{Call, Context, Request},
    copying, heartbeat,
    heartbeat_payload::{Heartbeat, Reason},
    quarantine_log::warn_of_awaited,
    reclaim::{self, Reclaims},
};
use crate::recovery::{leases::OwnClaim, server::Phase};

/// The next step of a report, ready to be sent. The [`Reason`] is that of its last heartbeat.
pub(crate) enum ReportStep {
    /// Makes the server wait until this process has reclaimed its leases.
    Announcement(Call<Box<Heartbeat>>, Reason),
    /// Reads the revoked leases, which must not be reclaimed.
    Revocations(Request, Reason),
    /// Stores this process's leases on the server again.
    Leases(Reclaims<Vec<OwnClaim>>, Reason),
    /// The heartbeat after which the server no longer awaits this process.
    Settlement(Call<Box<Heartbeat>>),
    /// The only step, if the server knows all leases of this process.
    Heartbeat(Call<Box<Heartbeat>>),
}

/// The first step of a report. Fails if the connection's epoch is over.
pub(crate) fn begin(cx: &mut Context<'_>, reason: Reason) -> Result<ReportStep> {
    cx.ensure_current()?;
    // Even in a settled epoch, a lease that has moved here with its slot must be reclaimed.
    let knows_all = cx.server.epoch.is_settled() && !cx.leases.needs_reclaim(cx.shard());
    if knows_all {
        return Ok(ReportStep::Heartbeat(heartbeat::prepare(cx, reason)));
    }

    let must_announce = !cx.server.epoch.has_response() && cx.has_leases();
    if must_announce {
        return Ok(ReportStep::Announcement(heartbeat::prepare(cx, Reason::Announce), reason));
    }
    Ok(after_revocations(cx, reason))
}

/// The step after the announcement: the revocations, if some are unread.
pub(crate) fn after_announcement(cx: &mut Context<'_>, reason: Reason) -> ReportStep {
    if cx.server.revoked.has_unread() {
        return ReportStep::Revocations(copying::request(cx, &[]), reason);
    }
    after_revocations(cx, reason)
}

/// The step after the revocations: the leases, if there are any to reclaim.
pub(crate) fn after_revocations(cx: &mut Context<'_>, reason: Reason) -> ReportStep {
    let reclaims = reclaim::plan_urgent(cx);
    if reclaims.calls.is_empty() {
        after_leases(cx, reason)
    } else {
        ReportStep::Leases(reclaims, reason)
    }
}

/// The last step: the heartbeat that declares all leases reclaimed.
pub(crate) fn after_leases(cx: &mut Context<'_>, reason: Reason) -> ReportStep {
    ReportStep::Settlement(heartbeat::prepare(cx, reason))
}

/// Records that the server knows all leases of this process. Returns a request for missing pieces
/// of other manifests, which is urgent: if the server restarts again, this process may be the only
/// one that can restore them.
pub(crate) fn record_settled(cx: &mut Context<'_>) -> Option<Call<Vec<String>>> {
    cx.server.epoch.advance(Phase::Settled);
    cx.server.epoch.settled_at.get_or_insert(cx.now);
    cx.server.settled_epoch_start = cx.server.epoch.status.epoch_start;

    warn_of_awaited(cx);
    copying::request_missing(cx)
}
