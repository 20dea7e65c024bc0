//! [`Reliance`]: the steps that let holders rely on leases that were just granted or extended.
//!
//! A holder may rely on a lease only if:
//!
//! 1. This process is in the registry until the lease ends.
//! 2. The manifest lists the lease in time, if it has to.
//! 3. The server is confirmed to be still the primary.
//!
//! `Session::make_reliable` establishes what is missing in an *attempt*: it sends a heartbeat if
//! [`Reliance::heartbeat_reason`] has one, asks the majority if the primary is still unconfirmed,
//! and calls [`Reliance::end_attempt`]. A second attempt may be needed to publish the manifest.
//!
//! A write that counts is recorded as *contact* with the primary, from which this process measures
//! when to give up its leases (`server/trust.rs`).

use std::time::Duration;

use leasehold::{Error, LeaseId, Result, Timestamp};

use super::{
    admission::Intent,
    context::{Context, epoch_ended},
    heartbeat_payload::Reason,
};
use crate::{
    error::{RetryCause, unavailable},
    recovery::server::Setup,
};

/// The reason why an operation must be able to rely on the server.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// An operation is about to be sent.
    Admission(Intent),
    /// A caller is about to get this lease.
    Grant(LeaseId),
    /// A waiter was queued, and may get its lease in a pub/sub message.
    QueueEntry,
    /// Holders are about to learn that their leases were extended.
    Renewal,
}

/// The result of an attempt that has not failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempt {
    /// Holders may rely on the leases.
    Succeeded,
    MustRepeat,
}

impl Purpose {
    /// The last check before the operation continues. It fails if it is too early to extend leases,
    /// or if the grant or renewal has not survived a change of epoch.
    pub(super) fn check(self, cx: &Context<'_>) -> Result<()> {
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

    /// Stops reclaiming a granted lease, since its caller will not receive it.
    fn fail(self, cx: &mut Context<'_>) {
        if let Self::Grant(id) = self {
            cx.leases.set_aside(id);
        }
    }
}

/// Leases that holders are about to rely on for `ttl`.
pub(crate) struct Reliance {
    purpose: Purpose,
    /// When the call that granted or extended the leases was sent.
    write_time: Timestamp,
    ttl: Duration,
    /// The leases to list in the manifest. Empty if this process writes none.
    ids: Vec<LeaseId>,
    /// When this work began, which is when the response to that call had arrived.
    start: Timestamp,
    /// Whether the manifest must name the leases before their holders get them.
    needs_manifest: bool,
    is_last_attempt: bool,
}

impl Reliance {
    /// `None` if holders may rely on the leases at once. Their write then counts as contact.
    pub(super) fn if_needed(
        cx: &mut Context<'_>,
        purpose: Purpose,
        sent: Timestamp,
        ttl: Duration,
        ids: Vec<LeaseId>,
    ) -> Result<Option<Self>> {
        if !cx.server.record_contact_if_covered(sent, ttl, cx.now) {
            return Ok(Some(Self::begin(cx, purpose, sent, ttl, ids)));
        }
        purpose.check(cx).inspect_err(|_| purpose.fail(cx))?;
        Ok(None)
    }

    /// Only confirms the primary, for an operation that is not sent yet. There is no lease, and no
    /// write that could count as contact.
    pub(super) fn for_admission(cx: &mut Context<'_>, intent: Intent) -> Self {
        let no_write = Timestamp::ORIGIN;
        Self::begin(cx, Purpose::Admission(intent), no_write, Duration::ZERO, Vec::new())
    }

    fn begin(
        cx: &mut Context<'_>,
        purpose: Purpose,
        write_time: Timestamp,
        ttl: Duration,
        mut ids: Vec<LeaseId>,
    ) -> Self {
        if let Purpose::Grant(id) = purpose {
            // The caller gets the lease only when an attempt succeeds.
            cx.leases.set_received(id, None);
        }
        if !cx.server.settings.publishes_manifest {
            ids.clear();
        }

        // The heartbeat of an earlier round can already publish these leases.
        cx.server.writer.wanted.extend(&ids);
        let needs_manifest = cx.server.needs_heartbeat_first(cx.now, ttl);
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
    pub(crate) fn heartbeat_reason(&self, cx: &mut Context<'_>) -> Option<Reason> {
        // A renewal's response may be read after the process has released everything and left the
        // registry, which resets its longest TTL. It must not register again for that renewal.
        let has_signed_off = matches!(self.purpose, Purpose::Renewal)
            && cx.leases.longest_ttl_ever().is_zero()
            && !cx.has_leases();
        let lacks_entry = !has_signed_off && !cx.server.is_registered(self.start + self.ttl);

        // The last test has a side effect, so it must run only if nothing else needs a heartbeat.
        if !lacks_entry && !self.lacks_manifest(cx) && !self.needs_replica_confirmation(cx) {
            return None;
        }

        // Add the leases again, since a failed heartbeat may have taken them off the list.
        cx.server.writer.wanted.extend(&self.ids);
        Some(Reason::Grant(if has_signed_off { Duration::ZERO } else { self.ttl }))
    }

    /// Whether to send a heartbeat just so that the replicas can confirm the primary. If it is
    /// confirmed already, the write is recorded as contact.
    fn needs_replica_confirmation(&self, cx: &mut Context<'_>) -> bool {
        if !cx.server.settings.setup.lets_replicas_confirm() {
            return false;
        }
        let is_confirmed = self.record_contact_if_confirmed(cx);
        let has_just_tried = cx.server.last_heartbeat.sent >= self.start;
        !is_confirmed && !has_just_tried
    }

    /// Returns whether the primary is confirmed for these leases. If so, their write is recorded as
    /// contact with it.
    fn record_contact_if_confirmed(&self, cx: &mut Context<'_>) -> bool {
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

    /// Ends the attempt if the primary is confirmed. `None` if the majority must be asked first.
    pub(crate) fn end_attempt_if_confirmed(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Result<Option<Attempt>> {
        if self.record_contact_if_confirmed(cx) { self.end_attempt(cx).map(Some) } else { Ok(None) }
    }

    /// Ends the attempt. Fails if the primary is not confirmed.
    pub(crate) fn end_attempt(&mut self, cx: &mut Context<'_>) -> Result<Attempt> {
        cx.server.is_unconfirmed = !self.record_contact_if_confirmed(cx);
        if cx.server.is_unconfirmed {
            self.fail(cx);
            return Err(unconfirmed(cx.server.settings.setup));
        }

        // A grant is published only once it is confirmed, which may have happened in this attempt.
        if !self.is_last_attempt && self.lacks_manifest(cx) {
            self.is_last_attempt = true;
            cx.server.writer.wanted.extend(&self.ids);
            return Ok(Attempt::MustRepeat);
        }

        if let Purpose::Grant(id) = self.purpose {
            cx.leases.set_received(id, Some(cx.now));
        }
        self.purpose.check(cx).inspect_err(|_| self.fail(cx))?;
        Ok(Attempt::Succeeded)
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
