//! Selects the steps of a *report*, which brings a server up to date with this process's leases.
//!
//! Usually that is a single heartbeat. If the server may lack leases, the steps are these, and each
//! is skipped if it has nothing to do, except the last:
//!
//! ```text
//! Announcement ──> Revocations ──> Leases ──> Settlement
//! ```

use leasehold::Result;

use super::{
    context::{Call, Context, Request},
    copying, heartbeat,
    heartbeat_payload::{Heartbeat, Reason},
    notice::Log,
    reclaim::{self, Reclaims},
};
use crate::{
    recovery::{
        leases::OwnClaim,
        server::{Grants, Phase},
    },
    timing::RENEWAL_PAUSE,
};

/// The next part of a report, ready to be sent. The [`Reason`] is that of its last heartbeat.
pub(crate) enum ReportPart {
    /// Makes the server wait until this process has reclaimed its leases.
    Announcement(Call<Box<Heartbeat>>, Reason),
    /// Reads the revoked leases, which must not be reclaimed.
    Revocations(Request, Reason),
    Leases(Reclaims<Vec<OwnClaim>>, Reason),
    /// The heartbeat after which the server no longer awaits this process.
    Settlement(Call<Box<Heartbeat>>),
    /// The only part, if the server knows all leases of this process.
    Heartbeat(Call<Box<Heartbeat>>),
}

/// The first part of a report. Fails if the connection's epoch is over.
pub(crate) fn begin(cx: &mut Context<'_>, reason: Reason) -> Result<ReportPart> {
    cx.ensure_current()?;
    // A server knows a lease that has moved there with its slot only once it is reclaimed.
    Ok(if cx.server.epoch.is_settled() && !cx.leases.recheck_unreclaimed(cx.shard()) {
        ReportPart::Heartbeat(heartbeat::prepare(cx, reason))
    } else if !cx.server.epoch.has_response() && cx.has_leases() {
        ReportPart::Announcement(heartbeat::prepare(cx, Reason::Announce), reason)
    } else {
        leases(cx, reason)
    })
}

/// The part after the announcement: the revocations, if some are unread.
pub(crate) fn revocations(cx: &mut Context<'_>, reason: Reason) -> ReportPart {
    if cx.server.revoked.has_unread() {
        return ReportPart::Revocations(copying::request(cx, &[]), reason);
    }
    leases(cx, reason)
}

/// The part after the revocations: the leases, if there are any to reclaim.
pub(crate) fn leases(cx: &mut Context<'_>, reason: Reason) -> ReportPart {
    let reclaims = reclaim::own(cx);
    if reclaims.calls.is_empty() {
        settlement(cx, reason)
    } else {
        ReportPart::Leases(reclaims, reason)
    }
}

pub(crate) fn settlement(cx: &mut Context<'_>, reason: Reason) -> ReportPart {
    ReportPart::Settlement(heartbeat::prepare(cx, reason))
}

/// Records that the server knows all leases of this process. Returns a request for missing pieces
/// of other manifests, which is urgent since this process may be the only witness of the next
/// restart.
pub(crate) fn settle(cx: &mut Context<'_>) -> Option<Call<Vec<String>>> {
    cx.server.epoch.advance(Phase::Settled);
    cx.server.epoch.settlement.get_or_insert(cx.now);
    cx.server.settled_since = cx.server.epoch.status.since;

    warn_of_awaited(cx);
    copying::request_missing(cx)
}

/// Warns once per epoch, as soon as only absent processes keep it closed.
pub(crate) fn warn_of_awaited(cx: &mut Context<'_>) {
    let epoch = &mut cx.server.epoch;
    let status = &epoch.status;
    let left = status.left();

    let is_prolonged = status.grants() == Grants::Awaits
        && status.earliest_end <= status.sent
        && left > RENEWAL_PAUSE;
    if is_prolonged && !epoch.has_logged_awaited {
        epoch.has_logged_awaited = true;
        let awaited = status.awaited;
        let sample = status.awaited_sample.clone();
        cx.log(Log::Awaits { awaited, sample, left });
    }
}
