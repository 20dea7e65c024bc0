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

    /// Starts an outage, unless one is in progress.
    pub(crate) fn begin(&mut self, error: &Error) {
        if self.since.is_none() && !self.limit.is_zero() {
            (self.on_outage)(error);
        }
        self.since.get_or_insert(self.runtime.now());
    }

    /// How much longer the current outage is retried. Without an outage, this is the whole limit.
    pub(crate) fn remaining(&self) -> Duration {
        let elapsed = self.since.map(|since| self.runtime.now().since(since));
        self.limit.saturating_sub(elapsed.unwrap_or_default())
    }

    /// Waits before the next attempt, or gives up with the error of the last one.
    pub(crate) async fn wait_or_give_up(&mut self, error: Error) -> Result<(), Error> {
        if error.kind() != ErrorKind::Unavailable {
            return Err(error);
        }

        self.begin(&error);
        let remaining = self.remaining();
        if remaining.is_zero() {
            return Err(error);
        }

        self.runtime.sleep(RETRY_INTERVAL.min(remaining)).await;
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
            Err(error) => outage_timeout.wait_or_give_up(error).await?,
        }
    }
}
