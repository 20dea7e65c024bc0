//! [`Reliance`]: the steps that let holders rely on leases that were just granted or extended.
//!
//! A holder may rely on a lease only if:
//!
//! 1. This process is in the registry until the lease ends.
//! 2. The manifest lists the lease in time, if it has to.
//! 3. The server is confirmed to be still the primary, and the lease has arrived within that
//!    confirmation's *window*, the limited time for which it vouches for grants and renewals.
//!
//! `Session::make_reliable` establishes what is missing in an *attempt*: it sends a heartbeat if
//! [`Reliance::plan_heartbeat`] says so, asks the majority if the primary is still unconfirmed, and
//! calls [`Reliance::end_attempt`]. A second attempt may be needed to publish the manifest.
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
            Self::Admission(Intent::Extend) => reject_early_extension(cx),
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

/// Fails while a replaced primary may still be serving, since that would miss an extension.
pub(super) fn reject_early_extension(cx: &Context<'_>) -> Result<()> {
    let is_too_early = cx.server.extensions_wait_until().is_some_and(|until| cx.now < until);
    if is_too_early { Err(RetryCause::TooEarly.error()) } else { Ok(()) }
}

/// A call that has granted or extended leases for `ttl`.
#[derive(Clone, Copy)]
struct Write {
    sent: Timestamp,
    ttl: Duration,
}

/// Leases that holders are about to rely on.
pub(crate) struct Reliance {
    purpose: Purpose,
    /// `None` for an operation that is not sent yet.
    write: Option<Write>,
    /// The leases to list in the manifest. Empty if this process writes none.
    ids: Vec<LeaseId>,
    /// When this work began, which is when the response to the write had arrived.
    start: Timestamp,
    /// Whether the manifest must name the leases before their holders get them.
    needs_manifest: bool,
    /// Whether an attempt has been repeated, which happens only once.
    has_repeated: bool,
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
            return Ok(Some(Self::for_write(cx, purpose, Write { sent, ttl }, ids)));
        }
        purpose.check(cx).inspect_err(|_| purpose.fail(cx))?;
        Ok(None)
    }

    /// Only confirms the primary, for an operation that is not sent yet.
    pub(super) const fn for_admission(cx: &Context<'_>, intent: Intent) -> Self {
        Self {
            purpose: Purpose::Admission(intent),
            write: None,
            ids: Vec::new(),
            start: cx.now,
            needs_manifest: false,
            has_repeated: false,
        }
    }

    fn for_write(
        cx: &mut Context<'_>,
        purpose: Purpose,
        write: Write,
        mut ids: Vec<LeaseId>,
    ) -> Self {
        if let Purpose::Grant(id) = purpose {
            // The caller gets the lease only when an attempt succeeds.
            cx.leases.withhold(id);
        }
        if !cx.server.settings.publishes_manifest {
            ids.clear();
        }

        // The heartbeat of an earlier round can already publish these leases.
        cx.server.publication.wanted.extend(&ids);
        let needs_manifest = cx.server.needs_heartbeat_first(cx.now, write.ttl);
        Self {
            purpose,
            write: Some(write),
            ids,
            start: cx.now,
            needs_manifest,
            has_repeated: false,
        }
    }

    /// Queues the leases for a heartbeat, and returns its reason. `None` if no heartbeat would
    /// help, as when earlier rounds have done what is needed.
    pub(crate) fn plan_heartbeat(&self, cx: &mut Context<'_>) -> Option<Reason> {
        let has_signed_off = self.is_renewal_after_sign_off(cx);
        let needed_until = self.write.map_or(self.start, |write| self.start + write.ttl);
        let lacks_entry = !has_signed_off && !cx.server.is_registered(needed_until);

        if !lacks_entry && !self.lacks_manifest(cx) {
            // A heartbeat could only get the replicas to confirm the primary.
            if !cx.server.settings.setup.lets_replicas_confirm() {
                return None;
            }
            let is_confirmed = self.record_contact_if_confirmed(cx);
            let has_just_tried = cx.server.last_heartbeat.sent >= self.start;
            if is_confirmed || has_just_tried {
                return None;
            }
        }

        // Add the leases again, since a failed heartbeat may have taken them off the list.
        cx.server.publication.wanted.extend(&self.ids);
        Some(match self.write {
            Some(write) if !has_signed_off => Reason::Grant(write.ttl),
            _ => Reason::Operation,
        })
    }

    /// A renewal's response may be read after the process has released everything and left the
    /// registry. It must not register again for that renewal.
    fn is_renewal_after_sign_off(&self, cx: &Context<'_>) -> bool {
        matches!(self.purpose, Purpose::Renewal)
            && !cx.leases.demand.has_used_lock()
            && !cx.has_leases()
    }

    /// Returns whether the primary is confirmed for these leases. If so, their write is recorded as
    /// contact with it.
    fn record_contact_if_confirmed(&self, cx: &mut Context<'_>) -> bool {
        if !cx.server.is_in_window(self.start) {
            return false;
        }
        match self.write {
            Some(write) => cx.server.try_record_contact(write.sent, cx.now),
            None => cx.server.response_counts(cx.now),
        }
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
        let is_confirmed = self.record_contact_if_confirmed(cx);
        cx.server.last_confirmation_failed = !is_confirmed;
        if !is_confirmed {
            self.fail(cx);
            return Err(unconfirmed(cx.server.settings.setup));
        }

        // A grant is published only once it is confirmed, which may have happened in this attempt.
        if !self.has_repeated && self.lacks_manifest(cx) {
            self.has_repeated = true;
            cx.server.publication.wanted.extend(&self.ids);
            return Ok(Attempt::MustRepeat);
        }

        if let Purpose::Grant(id) = self.purpose {
            cx.leases.mark_received(id, cx.now);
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
