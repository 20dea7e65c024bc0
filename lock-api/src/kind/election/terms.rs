//! Starts and ends leadership terms, as the non-generic part of the campaign loops.

use std::{ops::ControlFlow, time::Duration};

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use super::{Election, leadership::Term};
use crate::{Backoff, Effect, Error, ErrorKind, Guard, Lease, Result, Timestamp, observe};

/// The backoff between failed campaigns.
const CAMPAIGN_BACKOFF: Backoff =
    Backoff::doubling(Duration::from_millis(100), Duration::from_secs(5));
/// After this long without a failure, the same error is logged as a warning again.
const WARNING_RESET_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Terms {
    /// The current term. Its end is logged before its guard is dropped.
    current: Option<(Term, Guard)>,
    election: Election,
    /// Whether the body has run in any term.
    has_led: bool,
}

impl Terms {
    pub(super) const fn new(election: Election) -> Self {
        Self { current: None, election, has_led: false }
    }

    /// Campaigns until this candidate leads, and returns the lease for the body.
    pub(super) fn begin(&mut self) -> BoxFuture<'_, Result<Lease>> {
        Box::pin(async move {
            let result = campaign(&self.election).await.inspect_err(|error| {
                if !self.election.locker.is_closing() {
                    self.report_end(&error.to_string());
                }
            });
            let guard = result.map_err(|error| error.unknown_effect_if(self.has_led))?;
            self.has_led = true;

            let lease = guard.lease().clone();
            *self.election.owner.running.lock() = Some(lease.clone());
            self.current = Some((Term::begin(&lease), guard));
            Ok(lease)
        })
    }

    /// As [`begin`](Self::begin), but `None` once `stop` is cancelled.
    pub(super) fn begin_unless<'a>(
        &'a mut self,
        stop: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<Option<Lease>>> {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => Ok(None),
                lease = self.begin() => lease.map(Some),
            }
        })
    }

    /// Ready when the body must be dropped: at a loss or a shutdown.
    pub(super) fn interruption(&self, lease: &Lease) -> BoxFuture<'static, Error> {
        let key = lease.key().clone();
        let loss = lease.lost();
        let closing = self.election.locker.closing();
        Box::pin(async move {
            let message = "the body was stopped: the locker was shut down";
            tokio::select! {
                biased;
                loss = loss => Error::from((key, loss)),
                () = closing => Error::new(ErrorKind::Closed, Effect::Unknown, message),
            }
        })
    }

    /// Ends the term after its body, and returns whether to campaign again. A body that completed
    /// after the end of its lease is an error.
    pub(super) fn end(
        &mut self,
        interruption: Option<&Error>,
    ) -> BoxFuture<'static, ControlFlow<Result<()>>> {
        let guard = self.current.take().map(|(_term, guard)| guard);
        if let Some(error) = interruption.filter(|error| error.is_lease_lost()) {
            tracing::debug!(%error, "campaigning again");
            return Box::pin(async { ControlFlow::Continue(()) });
        }

        let has_completed = interruption.is_none();
        Box::pin(async move {
            let Some(guard) = guard else { return ControlFlow::Break(Ok(())) };
            let finished = guard.finish().await;
            ControlFlow::Break(if has_completed { finished } else { Ok(()) })
        })
    }

    fn report_end(&self, cause: &str) {
        observe::candidacy_ended(self.election.key.as_ref().ok(), cause);
    }
}

impl Drop for Terms {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.report_end("its task has panicked");
        }
    }
}

/// Waits for the lease, through failures that pass. Each is a warning once, however often it
/// repeats.
async fn campaign(election: &Election) -> Result<Guard> {
    let runtime = election.locker.runtime();
    let mut last_failure: Option<(Error, Timestamp)> = None;
    let mut failures = 0;
    let (request, report) = election.candidacy().wait_forever().in_steps();

    loop {
        let error = match request.clone().acquire().await {
            // The lease was revoked before its grant arrived.
            Ok(guard) if guard.loss().is_some() => continue,
            Err(error) if error.is_retryable_with_new_id() => error,
            result => {
                report.end(result.as_ref().err());
                return result;
            }
        };
        report.retry(&error);

        let now = runtime.now();
        let is_repeated = last_failure.is_some_and(|(last, at)| {
            (last.kind(), last.code()) == (error.kind(), error.code())
                && now.since(at) <= WARNING_RESET_INTERVAL
        });
        if is_repeated {
            tracing::debug!(%error, "campaign failed again");
        } else {
            tracing::warn!(%error, "campaign failed, trying again");
        }
        last_failure = Some((error, now));

        runtime.sleep(CAMPAIGN_BACKOFF.delay(failures, runtime.entropy())).await;
        failures = failures.saturating_add(1);
    }
}
