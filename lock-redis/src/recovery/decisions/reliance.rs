//! Decides what must happen before an operation is sent, and before a holder relies on its lease.
//!
//! A holder may rely on a lease only if:
//!
//! 1. This process is in the registry until the lease ends.
//! 2. The manifest lists the lease in time, if it has to.
//! 3. The server is confirmed to be still the primary.
//!
//! [`need`] names what is missing before an operation. [`granted`], [`queued`] and [`renewed`]
//! check a response, and return a [`Reliance`] if one of the three is missing.
//! `rounds/operation.rs` then sends the heartbeat or asks the majority, as that `Reliance` directs.

use std::time::Duration;

use leasehold::{Error, LeaseId, Result, Timestamp, Ttl, backend::Grant};

use super::{
    admission::{GRANT_DELAY, Intent, Verdict},
    context::{Context, epoch_ended},
    heartbeat_payload::Reason,
};
use crate::{
    error::{RetryCause, unavailable},
    recovery::server::Setup,
    timing::MAX_PREPUBLISHED_TTL,
};

/// A precondition that an operation must meet before it is sent.
pub(crate) enum Need {
    Nothing,
    /// The server may not know all leases of this process.
    Settlement,
    /// The last attempt to confirm the primary has failed.
    Confirmation(Reliance),
    /// A manifest may list this lease as exclusive. A reclaim would then treat it as ended if a
    /// later reader holds the key.
    Downgrade(LeaseId),
}

/// The first unmet precondition of an operation with this intent.
pub(crate) fn need(cx: &mut Context<'_>, intent: Intent) -> Result<Need> {
    if cx.server.epoch.is_settled() { need_once_settled(cx, intent) } else { Ok(Need::Settlement) }
}

/// Like [`need`], once the server knows all leases of this process.
pub(crate) fn need_once_settled(cx: &mut Context<'_>, intent: Intent) -> Result<Need> {
    let purpose = Purpose::Admission(intent);
    match intent {
        Intent::Acquire | Intent::Extend if cx.server.is_unconfirmed => {
            let no_write = Timestamp::ORIGIN;
            Ok(Need::Confirmation(Reliance::begin(
                cx,
                purpose,
                no_write,
                Duration::ZERO,
                Vec::new(),
            )))
        }
        Intent::Downgrade(id) if cx.leases.may_be_published_as_exclusive(id) => {
            Ok(Need::Downgrade(id))
        }
        _ => purpose.check(cx).map(|()| Need::Nothing),
    }
}

/// Adds this lease to the next manifest in its new mode. Returns the reason for that heartbeat.
pub(crate) fn publish_downgrade(cx: &mut Context<'_>, id: LeaseId) -> Reason {
    cx.server.writer.wanted.push(id);
    Reason::Grant(Duration::ZERO)
}

/// Adds these revocations to the next heartbeat. The manifests of dead holders list revoked leases
/// for some time, and would otherwise restore them.
pub(crate) fn add_revoked(cx: &mut Context<'_>, ids: &[LeaseId], left: Duration) {
    let until = cx.now + left + MAX_PREPUBLISHED_TTL + cx.server.settings.margin;
    ids.iter().for_each(|id| cx.server.revoked.add_own(id.expose_hex(), until));
}

/// The reason for a heartbeat, unless another round's has published these revocations.
pub(crate) fn publish_revoked(cx: &Context<'_>, ids: &[LeaseId]) -> Option<Reason> {
    ids.iter().any(|id| cx.server.revoked.is_unsent(&id.expose_hex())).then_some(Reason::Update)
}

/// Whether these leases, which the server does not have, may have been lost in a flush.
pub(crate) fn may_be_flushed(cx: &Context<'_>, missing: &[LeaseId]) -> bool {
    missing.iter().filter_map(|id| cx.leases.held(*id)).any(|lease| lease.until > cx.now)
}

/// Whether no heartbeat of this epoch was sent after that instant.
pub(crate) fn lacks_heartbeat_since(cx: &Context<'_>, instant: Timestamp) -> bool {
    cx.server.last.sent <= instant || !cx.is_current()
}

/// The verdict on an acquire that the quarantine has rejected.
pub(crate) fn rejected(cx: &mut Context<'_>) -> Verdict {
    if cx.server.epoch.is_open() {
        return Verdict::Outdated;
    }
    Verdict::Closed(cx.server.closed_for(cx.now), cx.server.epoch.status.awaited_sample.clone())
}

/// The work needed before a caller gets this grant. `None` if it can be returned immediately.
pub(crate) fn granted(cx: &mut Context<'_>, id: LeaseId, grant: Grant) -> Result<Option<Reliance>> {
    Reliance::if_needed(cx, Purpose::Grant(id), grant.since, grant.ttl.get(), vec![id])
}

/// The work needed before a waiter can accept a grant from a message, if any.
pub(crate) fn queued(cx: &mut Context<'_>, sent: Timestamp, ttl: Ttl) -> Result<Option<Reliance>> {
    // This work registers the process, which must sign off even if it shuts down meanwhile.
    cx.leases.note_ttl(ttl.get());
    Reliance::if_needed(cx, Purpose::QueueEntry, sent, ttl.get() + GRANT_DELAY, Vec::new())
}

/// Records a renewal. A lease that the server lacked for a while counts as lost.
pub(crate) fn renewed(
    cx: &mut Context<'_>,
    sent: Timestamp,
    extended: &[(LeaseId, Ttl)],
    missing: &[LeaseId],
) -> Result<(Verdict, Option<Reliance>)> {
    let mut kept = Vec::new();
    let mut lost = Vec::new();
    let mut longest = Duration::ZERO;

    for &(id, ttl) in extended {
        cx.leases.extended(id, sent, ttl);
        if cx.leases.was_missed(id) {
            lost.push(id);
        } else {
            kept.push(id);
            longest = longest.max(ttl.get());
        }
    }

    // A missing lease counts as lost only in the current epoch. The next one may have reclaimed it
    // since.
    if !missing.is_empty() {
        cx.ensure_current()?;
    }
    missing.iter().for_each(|id| cx.leases.not_extended(*id, cx.now));

    if kept.is_empty() {
        return cx.ensure_current().map(|()| (Verdict::Lost(lost), None));
    }
    Ok((Verdict::Lost(lost), Reliance::if_needed(cx, Purpose::Renewal, sent, longest, kept)?))
}

/// The reason why an operation must be able to rely on the server.
#[derive(Clone, Copy)]
enum Purpose {
    Admission(Intent),
    Grant(LeaseId),
    /// A queue entry.
    QueueEntry,
    Renewal,
}

impl Purpose {
    /// The last check before the operation continues. It fails if it is too early to extend leases,
    /// or if the grant or renewal has not survived a change of epoch.
    fn check(self, cx: &Context<'_>) -> Result<()> {
        match self {
            // A replaced primary that keeps serving would miss the extension.
            Self::Admission(Intent::Extend) if cx.now < cx.server.extends_from() => {
                Err(RetryCause::TooEarly.error())
            }
            // The next epoch may have rejected the lease while its caller was blocked.
            Self::Grant(id) if cx.leases.held(id).is_none() => Err(epoch_ended()),
            Self::Renewal => cx.ensure_current(),
            Self::Admission(_) | Self::Grant(_) | Self::QueueEntry => Ok(()),
        }
    }

    /// Sets a granted lease aside, since its caller will not receive it.
    fn fail(self, cx: &mut Context<'_>) {
        if let Self::Grant(id) = self {
            cx.leases.set_aside(id);
        }
    }
}

/// Leases that holders are about to rely on for `ttl`. Making them reliable takes one or two
/// attempts, each with a heartbeat and then a confirmation of the primary, where needed.
pub(crate) struct Reliance {
    purpose: Purpose,
    /// When the call that granted or extended the leases was sent.
    write_time: Timestamp,
    ttl: Duration,
    ids: Vec<LeaseId>,
    start: Timestamp,
    /// Whether the manifest must name the leases before their holders get them.
    needs_manifest: bool,
    is_last_attempt: bool,
}

impl Reliance {
    /// `None` if holders may rely on the leases at once. Their write then counts as contact.
    fn if_needed(
        cx: &mut Context<'_>,
        purpose: Purpose,
        sent: Timestamp,
        ttl: Duration,
        ids: Vec<LeaseId>,
    ) -> Result<Option<Self>> {
        if !cx.server.record_contact_if_covered(sent, ttl, cx.now) {
            return Ok(Some(Self::begin(cx, purpose, sent, ttl, ids)));
        }
        purpose.check(cx).inspect_err(|_| purpose.fail(cx)).map(|()| None)
    }

    fn begin(
        cx: &mut Context<'_>,
        purpose: Purpose,
        write_time: Timestamp,
        ttl: Duration,
        mut ids: Vec<LeaseId>,
    ) -> Self {
        if let Purpose::Grant(id) = purpose {
            cx.leases.set_received(id, None);
        }
        if !cx.server.settings.publishes_manifest {
            ids.clear();
        }

        // The heartbeat of an earlier round can already publish these leases.
        cx.server.writer.wanted.extend(&ids);
        let needs_manifest = cx.server.needs_manifest_first(cx.now, ttl);
        Self {
            purpose,
            write_time,
            ttl,
            ids,
            start: cx.now,
            needs_manifest,
            is_last_attempt: false,
        }
    }

    /// The reason for the heartbeat that these leases need. `None` if earlier rounds have done what
    /// is needed.
    pub(crate) fn heartbeat(&self, cx: &mut Context<'_>) -> Option<Reason> {
        // A renewal's response may be read after the release, and must not undo a deregistration.
        let has_signed_off = matches!(self.purpose, Purpose::Renewal)
            && cx.leases.longest_ever().is_zero()
            && !cx.has_leases();

        // The third condition records contact, but only if it is reached. Contact decides when a
        // lease is given up (invariant 4), so the order of the conditions matters.
        let is_needed = !(has_signed_off || cx.server.is_registered(self.start + self.ttl))
            || self.lacks_manifest(cx)
            || (cx.server.settings.setup.lets_replicas_confirm()
                && !self.record_contact_if_confirmed(cx)
                && cx.server.last.sent < self.start);

        is_needed.then(|| {
            // Add the leases again, since a failed heartbeat may have taken them off the list.
            cx.server.writer.wanted.extend(&self.ids);
            Reason::Grant(if has_signed_off { Duration::ZERO } else { self.ttl })
        })
    }

    /// Returns whether the primary is confirmed for these leases. If so, their write is recorded as
    /// contact with it.
    pub(crate) fn record_contact_if_confirmed(&self, cx: &mut Context<'_>) -> bool {
        cx.server.is_in_window(self.start) && cx.server.try_record_contact(self.write_time, cx.now)
    }

    /// Whether the primary is confirmed, but too long before the leases arrived. On slow servers,
    /// that happens to a round that has shared another round's query.
    pub(crate) fn has_missed_window(&self, cx: &Context<'_>) -> bool {
        let trust = cx.server.trust.as_ref();
        trust.is_some_and(|trust| trust.is_confirmed(cx.now) && !trust.is_in_window(self.start))
    }

    fn lacks_manifest(&self, cx: &Context<'_>) -> bool {
        self.needs_manifest && !cx.leases.are_published(&self.ids)
    }

    /// Ends an attempt, and returns whether holders may now rely on the leases. If not, another
    /// attempt is needed.
    pub(crate) fn end_attempt(&mut self, cx: &mut Context<'_>) -> Result<bool> {
        cx.server.is_unconfirmed = !self.record_contact_if_confirmed(cx);
        if cx.server.is_unconfirmed {
            self.fail(cx);
            return Err(unconfirmed(cx.server.settings.setup));
        }

        // A grant is published only once it is confirmed, which may have happened in this attempt.
        if !self.is_last_attempt && self.lacks_manifest(cx) {
            self.is_last_attempt = true;
            cx.server.writer.wanted.extend(&self.ids);
            return Ok(false);
        }

        if let Purpose::Grant(id) = self.purpose {
            cx.leases.set_received(id, Some(cx.now));
        }
        self.purpose.check(cx).inspect_err(|_| self.fail(cx)).map(|()| true)
    }

    pub(crate) fn fail(&self, cx: &mut Context<'_>) {
        self.purpose.fail(cx);
    }
}

fn unconfirmed(setup: Setup) -> Error {
    unavailable(match setup {
        Setup::Cluster => {
            "this server may have been replaced: no majority of the Cluster's primaries names it \
             as the primary"
        }
        Setup::Sentinels | Setup::Address => {
            "this server may have been replaced: not all of its replicas follow it, and no majority \
             of the Sentinels, or fewer than their `quorum`, names it as the primary"
        }
    })
}
