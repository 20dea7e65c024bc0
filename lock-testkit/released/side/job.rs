//! Finds out whether a job runs its current period. The tests of stored samples use this too.

use std::{
    future::ready,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold::{Job, Locker, Result};
use tokio::sync::mpsc;

pub(crate) const HOUR: Duration = Duration::from_secs(3_600);

/// The current time, in whole seconds.
pub(crate) fn now(locker: &Locker) -> SystemTime {
    let time = locker.runtime().clock().system_time().duration_since(UNIX_EPOCH);
    UNIX_EPOCH + Duration::from_secs(time.unwrap_or_default().as_secs())
}

/// Runs the job until its first run, and returns whether that was for `start`. The
/// calendar's next start is in two seconds, so a job that skips `start` runs that one.
pub(crate) async fn runs_start(locker: &Locker, job: Job, start: SystemTime) -> Result<bool> {
    let soon = now(locker) + Duration::from_secs(2);
    let starts = [start, soon, soon + HOUR];
    let (report_run, mut runs) = mpsc::unbounded_channel();

    let job = job.calendar(move |after| starts.into_iter().find(|start| *start > after));
    tokio::select! {
        ended = job.run(move |_, start| ready(report_run.send(start))) => ended.map(|()| false),
        first = runs.recv() => Ok(first == Some(start)),
    }
}
