//! The checked settings of a job, with its clock and its stop.

use std::time::{Duration, UNIX_EPOCH};

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::{Capability, Effect, Error, ErrorKind, LockKey, Locker, Result};

/// A mark outlasts its period, and a minimum hold is 30 days at most.
const MAX_PERIOD: Duration = Duration::from_secs(29 * 86_400);

/// No wait is longer, so that a step of the wall clock or a lost request is noticed.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) locker: Locker,
    pub(super) name: LockKey,
    pub(super) period: Duration,
    pub(super) until_done: bool,
    pub(super) stop: CancellationToken,
}

impl Settings {
    pub(super) fn new(locker: Locker, name: Result<LockKey>, period: Duration) -> Result<Self> {
        let name = name?;
        let invalid = |bound| Err(Error::invalid("period", format_args!("{period:?}"), bound));
        if period > MAX_PERIOD {
            return invalid("at most 29 days (a monthly job calls `once`, and may give a day)");
        }
        if period.is_zero() || period.subsec_nanos() > 0 {
            return invalid("a whole number of seconds, and at least 1s");
        }
        if !locker.capabilities().has(Capability::MinHold) {
            let message = "a job needs minimum holds, which this backend does not have";
            return Err(Error::unsupported(message).with_key(&name));
        }
        Ok(Self { locker, name, period, until_done: false, stop: CancellationToken::new() })
    }

    /// The time since 1970.
    pub(super) fn wall_time(&self) -> Duration {
        self.locker.runtime().clock().system_time().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stop.is_cancelled() || self.locker.is_closing()
    }

    /// Ready once the job is stopped or its locker is being shut down.
    pub(super) fn stopped(&self) -> BoxFuture<'static, Error> {
        let job = self.clone();
        Box::pin(async move {
            let message = match job.stop.run_until_cancelled(job.locker.closing()).await {
                Some(()) => "the locker was shut down",
                None => "the job was stopped",
            };
            Error::new(ErrorKind::Closed, Effect::None, message).with_key(&job.name)
        })
    }

    /// Sleeps, but not beyond a stop.
    pub(super) async fn pause(&self, time: Duration) {
        futures::future::select(self.stopped(), self.locker.runtime().sleep(time)).await;
    }
}
