//! The periods of a job that has its own loop. All instants here are times since 1970.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;

use super::{
    run::{Run, loss_of},
    settings::{MAX_WAIT, Settings},
};
use crate::{Error, Lease, Result, observe};

#[derive(Clone)]
pub(super) struct Schedule {
    job: Settings,
    /// The end of the last period that this host took part in. It only grows, so a clock that is
    /// set back repeats no period.
    last_end: Duration,
}

impl Schedule {
    pub(super) const fn new(job: Settings) -> Self {
        Self { job, last_end: Duration::ZERO }
    }

    /// Waits for the next period, and returns its run and its start. `None` after a stop.
    pub(super) fn next(&mut self) -> BoxFuture<'_, Result<Option<(Run, SystemTime)>>> {
        Box::pin(async move {
            self.job.locker.runtime().ready()?;
            let start = tokio::select! {
                biased;
                _ = self.job.stopped() => return Ok(None),
                start = self.period_from(self.last_end) => start,
            };
            self.last_end = start + self.job.period;
            let run = Run::new(self.job.clone(), &id_of(start), self.last_end)?;
            Ok(Some((run, UNIX_EPOCH + start)))
        })
    }

    /// Ready when the work has lost its lease. Until then it reports each whole period that the
    /// work blocks, since there may be no other host to do that.
    pub(super) fn watch(&self, lease: &Lease) -> BoxFuture<'static, Error> {
        let schedule = self.clone();
        let mut loss = loss_of(lease);
        Box::pin(async move {
            let mut start = schedule.last_end;
            loop {
                let current = tokio::select! {
                    biased;
                    error = &mut loss => return error,
                    current = schedule.period_from(start + schedule.job.period) => current,
                };
                let cause = "an earlier run on this host is still working";
                observe::job::missed(&schedule.job.name, &id_of(start), &cause);
                start = current;
            }
        })
    }

    /// Waits until `instant`, and returns the start of the period that is current then.
    async fn period_from(&self, instant: Duration) -> Duration {
        let length = self.job.period.as_secs();
        loop {
            let now = self.job.wall_time();
            if now >= instant {
                return Duration::from_secs(now.as_secs() / length * length);
            }
            self.job.locker.runtime().sleep((instant - now).min(MAX_WAIT)).await;
        }
    }
}

/// The id is a part of the mark's key, so all releases must agree on it.
fn id_of(start: Duration) -> String {
    start.as_secs().to_string()
}
