//! A host's attempts at one period: it queues for the job's lock, lets its [`Mode`] decide whether
//! to work, retries failed requests, and reports the outcome.
//!
//! The two modes are [`at_most_once`] and [`until_done`]. Both work on a [`Slot`].

mod at_most_once;
mod slot;
mod until_done;

use std::{ops::ControlFlow, pin::pin, time::Duration};

use async_trait::async_trait;
use futures::{FutureExt as _, future::BoxFuture};

use self::{at_most_once::AtMostOnce, slot::Slot, until_done::UntilDone};
use super::{
    JobOutcome,
    calendar::Period,
    record::Cover,
    settings::{MAX_WAIT, Settings},
    work::OnPanic,
};
use crate::{
    Backoff, Contention, Error, ErrorKind, Guard, Lease, LockKey, LockRequest, Loss, Result,
    locker::unless,
    observe::{self, job::Working},
};

/// The backoff for retrying a failed request to the server.
const REQUEST_BACKOFF: Backoff =
    Backoff::doubling(Duration::from_millis(50), Duration::from_secs(1));

/// When a period counts as done, and what follows a failure. The methods are in the order of an
/// attempt.
#[async_trait]
trait Mode: Send + Sync {
    /// Runs while this host waits for the job's lock, and is dropped when that wait ends.
    async fn while_queued(&mut self, slot: &Slot);

    /// Decides under the job's lock whether this host is to work.
    async fn decide(&mut self, slot: &mut Slot, lock: &Lease) -> Result<Decision>;

    /// Whether this host may have set the mark, although it has not begun the work.
    fn may_have_marked(&self) -> bool;

    /// Whether another host has done the period. This is asked without the job's lock, so `false`
    /// may be outdated at once.
    async fn is_done_elsewhere(&self, slot: &Slot) -> bool;

    fn report_done_elsewhere(&self, slot: &Slot);

    /// Stores that the work has succeeded, before the job's lock is released.
    async fn store_success(&self, slot: &Slot, lock: &Lease);

    fn report_failure(&self, slot: &Slot, cause: &str);

    /// Follows the release of the lock after failed work. `Continue` asks for another attempt.
    async fn after_failure(&self, slot: &Slot, cause: &str, retries: u32) -> ControlFlow<()>;
}

/// Whether a host is to work, and why not.
enum Decision {
    Work(Lease),
    /// The period has had its run, as its mark shows.
    Marked,
    /// The period has no mark, but a recorded run stands for it.
    Covered(Cover),
    Blocked {
        by: Contention,
        /// The key of the mark or the record, if an ordinary lock is on that.
        taken_key: Option<LockKey>,
    },
}

pub(super) struct Run {
    slot: Slot,
    mode: Box<dyn Mode>,
    /// The job's lock, while the work runs.
    guard: Option<Guard>,
    /// How often the work has failed here.
    failures: u32,
}

impl Run {
    /// The run of a period in the job's calendar, for a loop that began at `loop_start`.
    pub(super) fn scheduled(job: Settings, period: Period, loop_start: Duration) -> Result<Self> {
        Slot::scheduled(job, period, loop_start).map(Self::new)
    }

    /// A run whose period begins now.
    pub(super) fn from_now(job: Settings, id: &str) -> Result<Self> {
        Slot::from_now(job, id).map(Self::new)
    }

    fn new(slot: Slot) -> Self {
        let mode: Box<dyn Mode> =
            if slot.job.until_done { Box::new(UntilDone) } else { Box::<AtMostOnce>::default() };
        Self { slot, mode, guard: None, failures: 0 }
    }

    pub(super) const fn on_panic(&self) -> OnPanic {
        self.slot.job.on_panic
    }

    /// Shows the run as working, which holds back the alert for a missing success. Work that has
    /// failed here before is not shown, since it may go on failing for all of the period.
    pub(super) fn report_working(&self) -> Option<Working> {
        if self.failures == 0 { self.slot.progress.working() } else { None }
    }

    /// Whether this host is working, has worked in an earlier attempt, or may have set the mark.
    pub(super) fn may_have_begun(&self) -> bool {
        self.guard.is_some() || self.failures > 0 || self.mode.may_have_marked()
    }

    /// Waits until this host is to work, or knows that it is not. `Ran` has the lease for the work,
    /// after which [`end_attempt`](Self::end_attempt) must be called.
    pub(super) fn begin_attempt(&mut self) -> BoxFuture<'_, Result<JobOutcome<Lease>>> {
        Box::pin(async move {
            match self.retry_until_period_end().await {
                Ok(decision) => Ok(self.report_decision(decision)),
                Err(error) => Err(self.report_error(error)),
            }
        })
    }

    /// As [`begin_attempt`](Self::begin_attempt), for a loop over periods. `None` ends this host's
    /// part in the period, and an error ends the loop, since later periods would fail too.
    pub(super) fn next_attempt(&mut self) -> BoxFuture<'_, Result<Option<Lease>>> {
        Box::pin(async move {
            match self.begin_attempt().await {
                Ok(JobOutcome::Ran(lease)) => Ok(Some(lease)),
                Err(error) if !error.is_retryable_with_new_id() && !self.slot.job.is_stopped() => {
                    observe::job::ended(Some(&self.slot.job.name), &error);
                    Err(error)
                }
                Ok(_) | Err(_) => Ok(None),
            }
        })
    }

    /// Releases the job's lock after the work, and returns whether to try again. The last attempt
    /// is an error if the lock ended before the work did.
    pub(super) fn end_attempt(
        &mut self,
        failure: Option<String>,
    ) -> BoxFuture<'_, ControlFlow<Result<()>>> {
        Box::pin(async move {
            let Some(guard) = self.guard.take() else { return ControlFlow::Break(Ok(())) };
            match failure {
                None => ControlFlow::Break(self.end_with_success(guard).await),
                Some(cause) => self.end_with_failure(guard, &cause).await,
            }
        })
    }

    /// Repeats [`try_once`](Self::try_once) after failures that may pass, until the period is over.
    async fn retry_until_period_end(&mut self) -> Result<Decision> {
        self.slot.job.locker.runtime().ready()?;

        let (request, report) = self.lock_request().in_steps();
        let mut tries = 0;
        let mut has_warned = false;
        let error = loop {
            let error = match self.try_once(request.clone()).await {
                Err(error) if error.is_retryable_with_new_id() => error,
                // Dropping the report counts the wait as cancelled, or as ended by a shutdown.
                Err(error) if self.slot.job.is_stopped() => return Err(error),
                decision => {
                    report.end(decision.as_ref().err());
                    return decision;
                }
            };
            if error.kind() == ErrorKind::Denied && !has_warned {
                observe::job::login_rejected(&self.slot.job.name, &self.slot.id, &error);
                has_warned = true;
            }

            self.slot.back_off(REQUEST_BACKOFF, tries).await;
            if self.slot.is_over() {
                break error;
            }
            report.retry(&error);
            tries = tries.saturating_add(1);
        };

        let held = error.held().filter(|_| error.is_contended());
        // The holder may be working on this very period.
        if held.is_some() && self.mode.is_done_elsewhere(&self.slot).await {
            report.end(None);
            return Ok(Decision::Marked);
        }

        report.end(Some(&error));
        let taken_key = error.key().filter(|key| **key != self.slot.job.name).cloned();
        held.cloned().map(|by| Decision::Blocked { by, taken_key }).ok_or(error)
    }

    fn lock_request(&self) -> LockRequest {
        let job = &self.slot.job;
        let request = job.locker.lock(&job.name).keep_alive().wait(MAX_WAIT);
        match job.family {
            Some(family) => request.family(family),
            None => request,
        }
    }

    /// Takes the job's lock, and keeps it if this host is to work.
    async fn try_once(&mut self, request: LockRequest) -> Result<Decision> {
        let guard = unless(self.slot.job.stopped(), pin!(self.wait_for_lock(request))).await??;
        let decision = unless(loss_of(&guard), self.mode.decide(&mut self.slot, &guard)).await??;

        if matches!(decision, Decision::Work(_)) {
            self.guard = Some(guard);
        } else {
            release(guard).await;
        }
        Ok(decision)
    }

    async fn wait_for_lock(&mut self, request: LockRequest) -> Result<Guard> {
        let mut acquiring = pin!(request.wait(self.slot.time_left().min(MAX_WAIT)).acquire());
        tokio::select! {
            biased;
            guard = &mut acquiring => guard,
            () = self.mode.while_queued(&self.slot) => acquiring.await,
        }
    }

    async fn end_with_success(&self, guard: Guard) -> Result<()> {
        let was_valid = guard.is_valid();
        self.slot.report_success();
        self.mode.store_success(&self.slot, &guard).await;

        // An outage can outlast the lease while the success is stored, which is after the work.
        if was_valid && matches!(guard.loss(), Some(Loss::Expired | Loss::Unconfirmed)) {
            release(guard).await;
            return Ok(());
        }
        guard.finish().await
    }

    async fn end_with_failure(&mut self, guard: Guard, cause: &str) -> ControlFlow<Result<()>> {
        self.mode.report_failure(&self.slot, cause);
        let finished = guard.finish().await;

        let next = self.mode.after_failure(&self.slot, cause, self.failures).await;
        self.failures = self.failures.saturating_add(1);
        next.map_break(|()| finished)
    }

    fn report_decision(&self, decision: Decision) -> JobOutcome<Lease> {
        match decision {
            Decision::Work(lease) => {
                self.slot.job.note_work();
                JobOutcome::Ran(lease)
            }
            Decision::Marked => {
                self.mode.report_done_elsewhere(&self.slot);
                JobOutcome::DoneElsewhere
            }
            Decision::Covered(cover) => {
                self.slot.report_skipped(&cover);
                JobOutcome::DoneElsewhere
            }
            Decision::Blocked { by, taken_key } => {
                self.slot.report_blocked(&by, taken_key.as_ref());
                JobOutcome::Blocked(by)
            }
        }
    }

    /// Returns the error with the effect of the whole run.
    fn report_error(&self, error: Error) -> Error {
        let error = error.unknown_effect_if(self.may_have_begun());

        // A stop leaves the run to the other hosts, unless this one may have marked it.
        if !self.slot.job.is_stopped() || self.mode.may_have_marked() {
            self.slot.job.note_error(&error);
            self.slot.report_missed(&error);
        }
        error
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if self.guard.is_some() {
            self.mode.report_failure(&self.slot, "its work was dropped, or has panicked");
        }
    }
}

/// Ready once the lease is lost, with the error for the job's caller.
pub(super) fn loss_of(lease: &Lease) -> BoxFuture<'static, Error> {
    let key = lease.key().clone();
    lease.lost().map(move |loss| Error::from((key, loss))).boxed()
}

async fn release(guard: Guard) {
    let _retried_in_background = guard.release().await;
}
