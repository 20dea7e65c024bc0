//! Runs a connection attempt as a task, so that all operations share it and none can cancel it.
//!
//! A *lane* (`lane.rs`), the slot for one of a server's connections, starts attempts with its
//! [`Reconnector`], and keeps the [`Attempt`] as a handle. The task waits for the backoff,
//! connects, records the outcome, and publishes the result. Meanwhile it updates a timestamp every
//! second, so that the lane can tell a slow server from a blocked executor.
//!
//! One attempt may dial several times, and may continue after a timeout (`connector/redial`).

use std::{pin::pin, sync::Arc, time::Duration};

use futures::future::{Either, select};
use leasehold::{
    __internal::Mutex,
    Error, Result, Timestamp,
    observe::backend::{Link as LinkKind, reconnected},
    timeout_at,
};

use super::{
    backoff::{AttemptOutcome, ReconnectBackoff},
    connector::{Connector, Dialing},
    link::Link,
    outage::{ConnectionId, OutageLog},
};
use crate::watch;

/// How often an attempt reports that it is still running. On a slow server, connecting can take
/// arbitrarily long.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// An attempt that has reported nothing for this long is *hung*: its executor is blocked.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);

/// The state that all attempts of one lane share.
#[derive(Debug)]
pub(super) struct Reconnector {
    pub(super) connector: Connector,
    pub(super) backoff: ReconnectBackoff,
    outage_log: Arc<OutageLog>,
    lane_index: usize,
}

/// A handle to a connection attempt and its result.
#[derive(Clone, Debug)]
pub(super) struct Attempt {
    pub(super) progress: watch::Receiver<Progress>,
    last_error: Arc<Mutex<Option<Error>>>,
}

#[derive(Clone, Debug)]
pub(super) enum Progress {
    Running { reported_at: Timestamp },
    Ended(Result<Link>),
}

/// The task that runs an attempt.
struct AttemptTask {
    reconnector: Arc<Reconnector>,
    kind: AttemptKind,
    dialing: Dialing,
    last_error: Arc<Mutex<Option<Error>>>,
    progress: watch::Sender<Progress>,
}

/// Only reconnects are counted in the metrics.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AttemptKind {
    First,
    Reconnect,
}

impl Reconnector {
    pub(super) fn new(
        connector: &Connector,
        outage_log: &Arc<OutageLog>,
        lane_index: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            connector: connector.clone(),
            backoff: ReconnectBackoff::default(),
            outage_log: Arc::clone(outage_log),
            lane_index,
        })
    }

    pub(super) fn start_first_attempt(self: &Arc<Self>) -> Attempt {
        let last_error = None;
        self.start(AttemptKind::First, Dialing::Once, last_error)
    }

    /// `last_error` is the error of the previous attempt, if that has failed.
    pub(super) fn start_reconnect(
        self: &Arc<Self>,
        dialing: Dialing,
        last_error: Option<Error>,
    ) -> Attempt {
        self.start(AttemptKind::Reconnect, dialing, last_error)
    }

    fn start(
        self: &Arc<Self>,
        kind: AttemptKind,
        dialing: Dialing,
        last_error: Option<Error>,
    ) -> Attempt {
        let runtime = self.connector.runtime();
        let (progress, receiver) = watch::channel(Progress::Running { reported_at: runtime.now() });
        let last_error = Arc::new(Mutex::new(last_error));
        let attempt = Attempt { progress: receiver, last_error: Arc::clone(&last_error) };

        let task =
            AttemptTask { reconnector: Arc::clone(self), kind, dialing, last_error, progress };
        runtime.spawn(Box::pin(task.run()));
        attempt
    }
}

impl Attempt {
    pub(super) fn succeeded(link: Link) -> Self {
        let (_sender, progress) = watch::channel(Progress::Ended(Ok(link)));
        Self { progress, last_error: Arc::default() }
    }

    /// Waits for the attempt's result. `None` if its task was cancelled.
    pub(super) async fn result(&mut self) -> Option<Result<Link>> {
        self.progress.wait_for(|progress| matches!(progress, Progress::Ended(_))).await.ok()?;
        match &*self.progress.borrow() {
            Progress::Ended(result) => Some(result.clone()),
            Progress::Running { .. } => None,
        }
    }

    /// See [`Progress::hung_at`].
    pub(super) fn hung_at(&self) -> Timestamp {
        self.progress.borrow().hung_at()
    }

    /// Whether the task has finished, has panicked, or was dropped with its executor.
    pub(super) fn is_task_gone(&self) -> bool {
        self.progress.has_changed().is_err()
    }

    /// Why the previous attempt failed, or the latest timeout after which this one has continued.
    pub(super) fn last_error(&self) -> Option<Error> {
        self.last_error.lock().clone()
    }
}

impl Progress {
    /// When the attempt counts as hung, unless it reports again before then. One that has
    /// ended never does.
    pub(super) fn hung_at(&self) -> Timestamp {
        match self {
            Self::Running { reported_at } => *reported_at + PROGRESS_TIMEOUT,
            Self::Ended(_) => Timestamp::MAX,
        }
    }
}

impl AttemptTask {
    /// Connects and publishes the result, unless all handles are dropped first.
    async fn run(self) {
        let connecting = pin!(self.connect());
        let reporting = pin!(self.report_progress_until_unused());
        if let Either::Left((result, _)) = select(connecting, reporting).await {
            self.progress.send_replace(Progress::Ended(result));
        }
    }

    async fn connect(&self) -> Result<Link> {
        let Reconnector { connector, backoff, .. } = &*self.reconnector;
        backoff.wait(connector.runtime()).await;

        let on_timeout = |error: &Error| self.record_timeout(error);
        // If the server is still loading its data, this attempt fails. The backoff keeps the
        // connection, and delays the next attempt until that shows that the loading is done.
        let on_slow_loading = |link| backoff.await_loading_next_time(link);
        let result = connector.connect_observed(self.dialing, &on_timeout, on_slow_loading).await;
        self.record_outcome(AttemptOutcome::of(&result), result.as_ref().err());
        result
    }

    /// A timeout counts as a failed attempt, although the dials continue.
    fn record_timeout(&self, error: &Error) {
        *self.last_error.lock() = Some(error.clone());
        self.record_outcome(AttemptOutcome::Failed, Some(error));
    }

    /// Updates the backoff, the metrics and the log.
    fn record_outcome(&self, outcome: AttemptOutcome, error: Option<&Error>) {
        let Reconnector { connector, backoff, outage_log, lane_index } = &*self.reconnector;
        backoff.record_attempt(connector.runtime(), outcome);
        if self.kind == AttemptKind::Reconnect {
            let has_connected = error.is_none();
            reconnected(LinkKind::Commands, has_connected);
        }
        outage_log.record_attempt(ConnectionId::Lane(*lane_index), connector, error);
    }

    /// Updates the timestamp periodically, until all handles to the attempt are dropped.
    async fn report_progress_until_unused(&self) {
        let runtime = self.reconnector.connector.runtime();
        loop {
            let next_report = runtime.now() + PROGRESS_INTERVAL;
            let all_dropped = self.progress.closed();
            if timeout_at(runtime.clock(), next_report, all_dropped).await.is_some() {
                return;
            }

            // Returning false wakes no receiver. They read the time only when they suspect a hang.
            self.progress.send_if_modified(|progress| {
                *progress = Progress::Running { reported_at: runtime.now() };
                false
            });
        }
    }
}
