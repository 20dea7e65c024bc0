//! A connection that is made again when it has ended.

use std::{sync::Arc, time::Duration};

use futures::future::{BoxFuture, Either, select};
use leasehold::{
    __internal::{Mutex, yield_now},
    Error, Result, Timestamp, observe, timeout_at,
};

use super::{
    backoff::{LONGEST_PAUSE, ReconnectBackoff},
    connector::Connector,
    link::Link,
    outage::OutageLog,
};
use crate::{
    error::{has_moved, unavailable},
    watch,
};

/// How long an operation waits for a connection if all attempts to connect have failed for a while.
const WAIT_WHILE_FAILING: Duration = Duration::from_millis(200);

/// One of the connections to a server.
#[derive(Debug)]
pub(super) struct Lane {
    attempt: Mutex<Attempt>,
    backoff: Arc<ReconnectBackoff>,
    connector: Connector,
    outage_log: Arc<OutageLog>,
    /// Its number among the connections to this server.
    number: usize,
}

/// An attempt to connect, and then the connection. It runs in the background, for all operations
/// that wait for it.
#[derive(Clone, Debug)]
struct Attempt {
    begun: Timestamp,
    /// `None` while the attempt runs. The sender is gone if the attempt was cut off by a panic, or
    /// with its executor.
    result: watch::Receiver<Option<Result<Link>>>,
    /// Why the previous attempt failed.
    last_error: Option<Error>,
}

impl Lane {
    pub(super) async fn connect(
        connector: Connector,
        outage_log: Arc<OutageLog>,
        number: usize,
    ) -> Result<Self> {
        let first = connector.connect().await?;
        Ok(Self::with(Some(Ok(first)), connector, outage_log, number))
    }

    /// Starts to connect in the background. After a failed attempt, the next operation starts
    /// another.
    pub(super) fn begin_to_connect(
        connector: Connector,
        outage_log: Arc<OutageLog>,
        number: usize,
    ) -> Self {
        let no_link = None;
        let lane = Self::with(no_link, connector, outage_log, number);
        let (no_error, reconnects) = (None, false);
        *lane.attempt.lock() = lane.begin(no_error, reconnects);
        lane
    }

    fn with(
        first: Option<Result<Link>>,
        connector: Connector,
        outage_log: Arc<OutageLog>,
        number: usize,
    ) -> Self {
        let result = watch::channel(first).1;
        let attempt = Attempt { begun: connector.runtime().now(), result, last_error: None };
        Self {
            attempt: Mutex::new(attempt),
            backoff: Arc::default(),
            connector,
            outage_log,
            number,
        }
    }

    /// The connection, if it need not be waited for.
    pub(super) fn try_link(&self) -> Option<Link> {
        self.current().ok()
    }

    /// Returns the connection, or waits for the next one, at most until `until`. If all attempts
    /// have failed for longer than an answer may take, only waiters go on waiting. Other operations
    /// then fail after a moment.
    pub(super) fn link(&self, is_waiter: bool, until: Timestamp) -> BoxFuture<'_, Result<Link>> {
        Box::pin(async move {
            let mut attempt = match self.current() {
                Ok(link) => return Ok(link),
                Err(attempt) => attempt,
            };
            let runtime = self.connector.runtime();
            let futile = !is_waiter
                && self.backoff.failing_for(runtime, self.longest_attempt())
                    > self.connector.response_timeout();
            let until = if futile { until.min(runtime.now() + WAIT_WHILE_FAILING) } else { until };
            loop {
                let result = async {
                    attempt.result.wait_for(Option::is_some).await.ok()?;
                    attempt.result.borrow().clone()
                };
                let latest_end = attempt.begun + self.longest_attempt();
                match timeout_at(runtime.clock(), until.min(latest_end), result).await.flatten() {
                    Some(Ok(link)) => return Ok(link),
                    Some(Err(cause)) if !cause.is_retryable() => return Err(cause),
                    // Another server has the keys now.
                    Some(Err(cause)) if has_moved(&cause) => return Err(cause),
                    // The attempt failed, was cut off, or its executor hangs. Another one follows.
                    // An executor that shuts down cuts each off at once: this must not spin then.
                    Some(Err(_)) | None if runtime.now() < until => yield_now().await,
                    Some(Err(cause)) => return Err(cause),
                    None => {
                        return Err(
                            attempt.error_or("the server did not answer in time to connect")
                        );
                    }
                }
                attempt = match self.current() {
                    Ok(link) => return Ok(link),
                    Err(attempt) => attempt,
                };
            }
        })
    }

    /// Returns the connection, or the attempt to make one. If the last attempt has failed, was cut
    /// off or is overdue, this starts another.
    fn current(&self) -> Result<Link, Attempt> {
        let mut attempt = self.attempt.lock();
        let last_error = match &*attempt.result.borrow() {
            Some(Ok(link)) if !link.is_broken() => return Ok(link.clone()),
            Some(Ok(_broken)) => None,
            Some(Err(cause)) => Some(cause.clone()),
            None => {
                let late = self.connector.runtime().now() >= attempt.begun + self.longest_attempt();
                if !late && attempt.result.has_changed().is_ok() {
                    return Err(attempt.clone());
                }
                let failed = true;
                self.backoff.note_attempt(self.connector.runtime(), failed);
                attempt.last_error.clone()
            }
        };
        let reconnects = true;
        *attempt = self.begin(last_error, reconnects);
        Err(attempt.clone())
    }

    /// Starts an attempt to connect. `last_error`: why the previous one failed. `reconnects`: this
    /// is not the first one.
    fn begin(&self, last_error: Option<Error>, reconnects: bool) -> Attempt {
        let (sender, result) = watch::channel(None);
        let (connector, backoff) = (self.connector.clone(), Arc::clone(&self.backoff));
        let (outage_log, number) = (Arc::clone(&self.outage_log), self.number);
        self.connector.runtime().spawn(Box::pin(async move {
            let connecting = std::pin::pin!(async {
                let connected = connect(&connector, &backoff, reconnects).await;
                outage_log.report_attempt(number, &connector, connected.as_ref().err());
                connected
            });
            let nobody_waits = std::pin::pin!(sender.closed());
            if let Either::Left((connected, _)) = select(connecting, nobody_waits).await {
                sender.send_replace(Some(connected));
            }
        }));
        Attempt { begun: self.connector.runtime().now(), result, last_error }
    }

    /// How long an attempt to connect takes at most: the pause before it, connecting, and the first
    /// questions to the server.
    fn longest_attempt(&self) -> Duration {
        LONGEST_PAUSE
            + self.connector.connection_timeout()
            + self.connector.response_timeout() * 3
            + Duration::from_secs(1)
    }
}

async fn connect(
    connector: &Connector,
    backoff: &ReconnectBackoff,
    reconnects: bool,
) -> Result<Link> {
    backoff.wait(connector.runtime()).await;
    let connected = connector.connect().await;
    backoff.note_attempt(connector.runtime(), connected.is_err());
    if reconnects {
        observe::backend::reconnected(observe::backend::Link::Commands, connected.is_ok());
    }
    connected
}

impl Attempt {
    /// The error of the previous attempt, or one with this message if there is none.
    fn error_or(&self, message: &'static str) -> Error {
        self.last_error.clone().unwrap_or_else(|| unavailable(message))
    }
}
