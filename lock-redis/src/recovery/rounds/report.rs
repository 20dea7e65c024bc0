//! Sends a *report*, which brings a server up to date with the leases of this process.
//!
//! Usually that is one heartbeat. In a new epoch, the process announces itself so that the
//! quarantine waits for it, reclaims its leases, and only then declares that it is done.
//! `decisions/report.rs` selects the steps. The rounds here send a report for a new connection, for
//! a changed manifest, or to detect a flush. A report in a new epoch ends by reading what this
//! process lacks of the others' manifests.

use std::sync::Arc;

use futures::future::BoxFuture;
use leasehold::{Result, Timestamp, observe};

use super::session::{RoundGuard, Session};
use crate::{
    recovery::decisions::{
        Call, Context, Reason,
        connect::{self, EpochLookup},
        copying, quarantine_log, reclaim,
        report::{self, ReportStep},
    },
    uncancellable::uncancellable,
};

impl<'a> Session<'a> {
    /// Prepares a new connection to a server in the epoch with this id. Nothing else uses the
    /// connection before the server knows all leases of this process.
    ///
    /// `id_prefix` is the part of the id that stays the same when a replica attaches. If a
    /// successful heartbeat was sent after `since`, no further one is needed.
    pub(crate) async fn connect(
        mut self,
        id: &str,
        id_prefix: &str,
        since: Timestamp,
    ) -> Result<()> {
        let guard = self.lock_round().await?;
        let joined = match self.with(|cx| connect::enter_epoch(cx, id, since))? {
            EpochLookup::Joined(joined) => joined,
            EpochLookup::Undecided { request, joined_at } => {
                let response = self.send(request).await?;
                self.with(|cx| connect::finish_lookup(cx, id, id_prefix, joined_at, &response))?
            }
        };
        self.epoch = joined.epoch_number;

        let Some(first_step) = joined.report else { return Ok(()) };
        let reporting = async {
            self.report(&guard, first_step).await?;
            drop(guard);
            // Reclaim for absent processes immediately, since this process may exit before its next
            // heartbeat.
            self.reclaim_for_absent().await
        };

        match reporting.await {
            Err(error) if self.with(|cx| connect::keeps_connection(cx, &error)) => Ok(()),
            result => result,
        }
    }

    /// Sends a report, so that the server has the current manifest.
    pub(crate) async fn publish(self) -> Result<()> {
        self.report_if(&self.lock_round().await?, |_| Some(Reason::Update)).await
    }

    /// Sends a report, whose heartbeat ends the epoch if the server was flushed. None is needed if
    /// a heartbeat was sent after `suspected_at`.
    pub(crate) async fn detect_flush(self, suspected_at: Timestamp) -> Result<()> {
        let guard = self.lock_round().await?;
        self.report_if(&guard, |cx| {
            cx.lacks_heartbeat_since(suspected_at).then_some(Reason::Update)
        })
        .await
    }

    /// Sends a report if there is still a reason, since an earlier holder of the round lock may
    /// have sent one. The report is [`uncancellable`].
    pub(super) async fn report_if(
        self,
        guard: &RoundGuard,
        reason: impl FnOnce(&mut Context<'_>) -> Option<Reason> + Send,
    ) -> Result<()> {
        let first_step = self.with(|cx| {
            let reason = reason(cx)?;
            Some(report::begin(cx, reason))
        });
        let Some(first_step) = first_step.transpose()? else { return Ok(()) };

        // The report continues if this round is dropped, so it must own all that it uses.
        let Self { registration, connection, epoch } = self;
        let owned = (Arc::clone(registration), connection.clone(), Arc::clone(guard));
        let sending = Box::pin(async move {
            let (registration, connection, guard) = &owned;
            Session { registration, connection, epoch }.report(guard, first_step).await
        });
        uncancellable(&registration.process.runtime, sending).await
    }

    /// Sends a report from this step on. Each response decides which steps can be left out. The
    /// order is: announce this process, read the revocations, reclaim the leases, and settle.
    ///
    /// The order keeps invariant 3: the server awaits this process from its announcement to its
    /// settlement, and the leases are reclaimed in between.
    pub(super) fn report<'t>(
        self,
        guard: &'t RoundGuard,
        mut next: ReportStep,
    ) -> BoxFuture<'t, Result<()>>
    where
        'a: 't,
    {
        Box::pin(async move {
            if let ReportStep::Heartbeat(call) = next {
                return self.heartbeat(guard, call, quarantine_log::warn_of_awaited).await;
            }

            if let ReportStep::Announcement(call, reason) = next {
                next = self
                    .heartbeat(guard, call, |cx| report::after_announcement(cx, reason))
                    .await?;
            }

            if let ReportStep::Revocations(request, reason) = next {
                let response = self.send(request).await?;
                next = self.with(|cx| -> Result<_> {
                    let no_manifests = &[];
                    copying::record_response(cx, no_manifests, &response)?;
                    Ok(report::after_revocations(cx, reason))
                })?;
            }

            if let ReportStep::Leases(reclaims, reason) = next {
                let reclaiming = self.reclaim(
                    reclaims,
                    |cx, claims, response| reclaim::record_urgent(cx, &claims, response),
                    |cx| report::after_leases(cx, reason),
                );
                next = reclaiming.await?;
            }

            let ReportStep::Settlement(call) = next else { return Ok(()) };
            let missing_pieces = self.heartbeat(guard, call, report::record_settled).await?;
            if let Some(missing) = missing_pieces
                && let Err(error) = self.read_pieces(guard, missing).await
            {
                observe::debug!(%error, "the manifests of others are read with the next heartbeat");
            }
            Ok(())
        })
    }

    /// Reads pieces of the others' manifests. Returns whether there may be more.
    pub(super) async fn read_pieces(
        self,
        _guard: &RoundGuard,
        (request, names): Call<Vec<String>>,
    ) -> Result<bool> {
        let response = self.send(request).await?;
        self.with(|cx| copying::record_response(cx, &names, &response))
    }
}
