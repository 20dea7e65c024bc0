//! The periodic heartbeat, and the deferred work that runs with it.
//!
//! After it has renewed the registry entry, the round reclaims the leases of absent processes,
//! reclaims recent releases, and completes its copies of the other manifests. The cheap epoch check
//! between heartbeats is here too.

use std::pin::pin;

use futures::future::{Either, select};
use leasehold::{Result, Timestamp};

use super::session::{RoundGuard, Session};
use crate::recovery::decisions::{
    copying, epoch_check,
    idle::{self, IdleStep},
    reclaim,
};

impl Session<'_> {
    /// Sends the regular heartbeat, and then does the work that can wait. The heartbeat is skipped
    /// if this process has settled a new, still closed epoch since `unless_settled_after`.
    pub(crate) async fn periodic_heartbeat(
        self,
        unless_settled_after: Option<Timestamp>,
    ) -> Result<()> {
        let has_just_settled = match unless_settled_after {
            Some(instant) => self.with(|cx| cx.server.epoch.is_closed_and_settled_after(instant)),
            None => false,
        };
        if !has_just_settled {
            self.renew_entry().await?;
        }

        self.reclaim_for_absent().await?;
        self.reclaim_releases().await?;
        self.copy_manifests().await
    }

    /// Checks that the server is still there, is still a primary, and has kept its data.
    pub(crate) async fn check_epoch(self) {
        let request = self.with(epoch_check::request);
        let is_healthy = match self.send(request).await {
            Ok(length) if self.with(|cx| epoch_check::is_unchanged(cx, &length)) => true,
            // The epoch looks different: send a heartbeat from here. The background loop would ask
            // the Sentinels first, which may be silent.
            Ok(_) => self.renew_entry().await.is_ok(),
            Err(_) => false,
        };

        if !is_healthy {
            self.registration.heartbeat_signal.notify_one();
        }
    }

    /// Reads the pieces that the copies of other manifests lack. If that fails, the next heartbeat
    /// does it, and is sent at once.
    pub(crate) async fn read_missing_pieces(self) {
        if self.copy_manifests().await.is_err() {
            self.registration.heartbeat_signal.notify_one();
        }
    }

    /// Renews the registry entry with a heartbeat. An *idle* process holds nothing and has no
    /// entry, so it only reads the registry, and lets other rounds interrupt that.
    async fn renew_entry(self) -> Result<()> {
        loop {
            // Wait for the lock without interrupting: two idle reads would interrupt each other for
            // ever.
            let guard = self.lock_round_without_preempting().await?;
            let interruption = self.registration.round_lock_is_wanted.notified();
            let reads = self.read_if_idle(&guard);
            let last_step = match select(pin!(reads), pin!(interruption)).await {
                Either::Left((last_step, _)) => last_step,
                // Another round needs the lock, so release it and start again afterwards.
                Either::Right(_) => continue,
            };

            let IdleStep::Report(report) = last_step else { return Ok(()) };
            return self.report(&guard, report?).await;
        }
    }

    /// Makes the reads of an idle process. Returns a report if the process is not idle, which is
    /// the usual case, or if the reads show that a heartbeat is needed.
    async fn read_if_idle(self, _guard: &RoundGuard) -> IdleStep {
        let mut next = self.with(idle::begin);
        if let IdleStep::Registry(request, read) = next {
            let response = self.send(request).await;
            next = self.with(|cx| read.record_registry(cx, response));
        }
        if let IdleStep::Epoch(request, read) = next {
            let response = self.send(request).await;
            next = self.with(|cx| read.record_epoch(cx, response));
        }
        if let IdleStep::Manifests(request, read) = next {
            let response = self.send(request).await;
            next = self.with(|cx| read.record_manifests(cx, response));
        }
        next
    }

    /// Reclaims the latest releases. Mutual exclusion does not depend on them, so they come after
    /// the heartbeat, and leave the server time for the work of other processes.
    async fn reclaim_releases(self) -> Result<()> {
        let Some(scripts) = self.with(reclaim::plan_recent_releases) else { return Ok(()) };
        // The replies for single keys are ignored: a failure only leaves its key locked until the
        // lease expires.
        self.reclaim(
            scripts,
            |_, count, response| reclaim::parse_replies(response, count).map(drop),
            reclaim::mark_complete,
        )
        .await
    }

    /// Completes the copies of the others' manifests. Other rounds get the round lock in between.
    async fn copy_manifests(self) -> Result<()> {
        loop {
            let guard = self.lock_round_without_preempting().await?;
            let Some(missing) = self.with(|cx| copying::request_missing(cx)) else { return Ok(()) };
            let may_have_more = self.read_pieces(&guard, missing).await?;
            if !may_have_more {
                return Ok(());
            }
        }
    }
}
