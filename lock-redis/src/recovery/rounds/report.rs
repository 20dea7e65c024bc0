//! Reports to a server in three steps: the process announces itself so that the quarantine waits
//! for it, reclaims its leases, and only then declares that it is done.

use std::sync::Arc;

use futures::future::BoxFuture;
use leasehold::{Result, Timestamp, observe};

use super::session::{RoundGuard, Session};
use crate::{
    recovery::decisions::{
        Call, Context, Reason,
        connect::{self, EpochLookup, Joined},
        copying, reclaim, reliance,
        report::{self, ReportPart},
    },
    uncancellable::uncancellable,
};

impl<'a> Session<'a> {
    /// Prepares a connection to a server in the epoch with this id. It is not used before the
    /// server knows all leases of this process. Earlier ids of that epoch begin with `stem`. A
    /// successful heartbeat that was sent after `since` is not repeated.
    pub(crate) async fn connect(mut self, id: &str, stem: &str, since: Timestamp) -> Result<()> {
        let guard = self.lock_round().await?;
        let Joined { epoch, report } = match self.with(|cx| connect::enter_epoch(cx, id, since))? {
            EpochLookup::Joined(joined) => joined,
            EpochLookup::Undecided(request, joined_at) => {
                let response = self.send(request).await?;
                self.with(|cx| connect::finish_lookup(cx, id, stem, joined_at, &response))?
            }
        };
        self.epoch = epoch;

        let Some(report) = report else { return Ok(()) };
        let reporting = async {
            self.report(&guard, report).await?;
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

    /// Writes the manifest.
    pub(crate) async fn publish(self) -> Result<()> {
        self.report_if(&self.lock_round().await?, |_| Some(Reason::Update)).await
    }

    /// Ends the epoch if the server was flushed before this instant.
    pub(crate) async fn detect_flush(self, before: Timestamp) -> Result<()> {
        let guard = self.lock_round().await?;
        self.report_if(&guard, |cx| {
            reliance::lacks_heartbeat_since(cx, before).then_some(Reason::Update)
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
        let first = self.with(|cx| reason(cx).map(|reason| report::begin(cx, reason)));
        let Some(first) = first.transpose()? else { return Ok(()) };

        let Self { registration, connection, epoch } = self;
        let owned = (Arc::clone(registration), connection.clone(), Arc::clone(guard));
        let report = Box::pin(async move {
            let (registration, connection, guard) = &owned;
            Session { registration, connection, epoch }.report(guard, first).await
        });
        uncancellable(&registration.process.runtime, report).await
    }

    /// Sends a report from this part on. Each response decides which parts can be left out.
    ///
    /// The order keeps invariant 3: the server awaits this process from its announcement to its
    /// settlement, and the leases are reclaimed in between.
    pub(super) fn report<'t>(
        self,
        guard: &'t RoundGuard,
        mut next: ReportPart,
    ) -> BoxFuture<'t, Result<()>>
    where
        'a: 't,
    {
        Box::pin(async move {
            if let ReportPart::Heartbeat(call) = next {
                return self.heartbeat(guard, call, report::warn_of_awaited).await;
            }

            if let ReportPart::Announcement(call, reason) = next {
                next = self.heartbeat(guard, call, |cx| report::revocations(cx, reason)).await?;
            }

            if let ReportPart::Revocations(request, reason) = next {
                let response = self.send(request).await?;
                next = self.with(|cx| {
                    copying::record_response(cx, &[], &response).map(|_| report::leases(cx, reason))
                })?;
            }

            if let ReportPart::Leases(reclaims, reason) = next {
                let reclaiming = self.reclaim(
                    reclaims,
                    |cx, claims, response| reclaim::record_own(cx, &claims, response),
                    |cx| report::settlement(cx, reason),
                );
                next = reclaiming.await?;
            }

            if let ReportPart::Settlement(call) = next
                && let Some(missing) = self.heartbeat(guard, call, report::settle).await?
                && let Err(error) = self.copy(guard, missing).await
            {
                observe::debug!(%error, "the manifests of others are read with the next heartbeat");
            }
            Ok(())
        })
    }

    /// Reads pieces of the others' manifests. Returns whether there may be more.
    pub(super) async fn copy(
        self,
        _guard: &RoundGuard,
        (request, names): Call<Vec<String>>,
    ) -> Result<bool> {
        let response = self.send(request).await?;
        self.with(|cx| copying::record_response(cx, &names, &response))
    }
}
