//! Retries while the server is unavailable, up to a time limit.

use std::time::Duration;

use leasehold::{Error, ErrorKind, Runtime, Timestamp};

use crate::backend::{Backend, Settings};

/// The delay between attempts to reach the server.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Limits how long an outage is retried. Calls `on_outage` at the start of each outage.
pub(crate) struct OutageTimeout<'a> {
    runtime: &'a Runtime,
    limit: Duration,
    since: Option<Timestamp>,
    on_outage: &'a (dyn Fn(&Error) + Sync),
}

impl<'a> OutageTimeout<'a> {
    pub(crate) fn new(
        runtime: &'a Runtime,
        limit: Duration,
        on_outage: &'a (dyn Fn(&Error) + Sync),
    ) -> Self {
        Self { runtime, limit, since: None, on_outage }
    }

    /// Ends the current outage, because the server has responded.
    pub(crate) const fn reset(&mut self) {
        self.since = None;
    }

    /// Waits before the next attempt, or gives up with the error of the last one.
    pub(crate) async fn after(&mut self, error: Error) -> Result<(), Error> {
        let now = self.runtime.now();
        if error.kind() != ErrorKind::Unavailable {
            return Err(error);
        }

        if self.since.is_none() && !self.limit.is_zero() {
            (self.on_outage)(&error);
        }
        let elapsed = now.since(*self.since.get_or_insert(now));
        if elapsed >= self.limit {
            return Err(error);
        }

        self.runtime.sleep(RETRY_INTERVAL.min(self.limit - elapsed)).await;
        Ok(())
    }
}

/// Connects, as soon as the server can be reached.
pub(crate) async fn connect(
    config: &Settings,
    outage_timeout: &mut OutageTimeout<'_>,
) -> Result<Backend, Error> {
    loop {
        match config.connect().await {
            Ok(backend) => return Ok(backend),
            Err(error) => outage_timeout.after(error).await?,
        }
    }
}
