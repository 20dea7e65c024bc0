//! Connects in the background, for `connect_lazy`.
//!
//! A task retries until an attempt succeeds, and publishes its [`Progress`] in a watch channel.
//! Operations wait on that channel in [`BackendState::wait`]. When the task has connected, it ends
//! and so closes the channel, which wakes them.

use std::{
    convert::Infallible,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::{Either, pending, select};
use leasehold::{Backoff, Effect, Error, ErrorKind, Result, Timestamp, observe, timeout_at};
use leasehold_net::Timeout;

use super::{BackendState, QuarantineWait};
use crate::{
    connection::Dialer,
    error::{connecting_to, unavailable},
    queue::Waiters,
    watch,
};

/// The backoff between connection attempts.
const RETRY_BACKOFF: Backoff =
    Backoff::doubling(Duration::from_millis(100), Duration::from_secs(1));

/// How long calls wait for the first connection attempt, unless a `connection_timeout` is set.
const FIRST_CONNECT_WAIT: Duration = Duration::from_secs(1);
/// How much longer they wait while the server responds promptly. That covers the rest of the
/// connection setup, and a quarantine that awaits no process.
const PROMPT_SERVER_WAIT: Duration = Duration::from_secs(5);

/// How many different errors are logged at most, since their text may differ each time.
const MAX_LOGGED_CAUSES: usize = 8;

/// How far the connecting task has come without connecting.
#[derive(Clone)]
pub(crate) enum Progress {
    Starting,
    /// The first attempt is taking longer than a call should wait. It goes on.
    Slow(Error),
    /// The latest attempt has failed.
    Failed(Error),
}

impl Progress {
    /// The error for the calls that stop waiting now.
    const fn error(&self) -> Option<&Error> {
        match self {
            Self::Starting => None,
            Self::Slow(error) | Self::Failed(error) => Some(error),
        }
    }

    fn has_permanent_error(&self) -> bool {
        self.error().is_some_and(|error| !error.is_retryable())
    }
}

/// How long a call waits for retries, if the first attempt to connect fails or is slow.
#[derive(Clone, Copy)]
pub(crate) enum RetryWait {
    NotAtAll,
    OneResponseTimeout,
    Until(Timestamp),
}

impl BackendState {
    /// Starts the connecting task, or restarts it if its executor has dropped it. Does nothing once
    /// the backend is connected. Returns the progress of the latest task, if there ever was one.
    pub(crate) fn ensure_connecting(self: &Arc<Self>) -> Option<watch::Receiver<Progress>> {
        let mut task = self.lazy_task.lock();
        let runtime = &self.config.runtime;
        // `has_changed` fails once the task has dropped its sender.
        let is_running = task.as_ref().is_some_and(|progress| progress.has_changed().is_ok());
        if !is_running && self.waiters().is_none() && runtime.can_spawn() {
            let (sender, receiver) = watch::channel(Progress::Starting);
            runtime.spawn(Box::pin(until_connected(Arc::downgrade(self), sender)));
            *task = Some(receiver);
        }
        task.clone()
    }

    /// Waits until the backend is connected.
    pub(crate) async fn wait(self: &Arc<Self>, retry_wait: RetryWait) -> Result<&Arc<Waiters>> {
        let runtime = &self.config.runtime;
        let Some(mut progress) = self.ensure_connecting() else {
            return self.waiters().ok_or_else(no_executor);
        };
        let deadline = match retry_wait {
            RetryWait::NotAtAll => Timestamp::ORIGIN,
            RetryWait::OneResponseTimeout => runtime.now() + self.config.response_timeout.get(),
            RetryWait::Until(deadline) => deadline,
        };

        // Wait for the first attempt to fail or to count as slow. Success closes the channel, which
        // ends both of these waits.
        progress.wait_for(|progress| progress.error().is_some()).await.ok();
        // Wait for the retries, unless they are pointless.
        timeout_at(runtime.clock(), deadline, progress.wait_for(Progress::has_permanent_error))
            .await;

        if let Some(waiters) = self.waiters() {
            return Ok(waiters);
        }
        let error = progress.borrow().error().cloned().unwrap_or_else(no_executor);
        // Whatever the attempt has sent, the caller's operation was not sent.
        Err(error.with_effect(Effect::None))
    }

    /// Makes one attempt. If it takes longer than a call should wait, it reports that in `progress`
    /// and continues.
    async fn attempt(&self, progress: &watch::Sender<Progress>) -> Result<Arc<Waiters>> {
        let dialer = self.dialer()?;
        let addresses = self.config.server.addresses()?;
        // A longer quarantine is left to the waiting operations, which have their own deadlines.
        let connecting = self.connect_with(&dialer, QuarantineWait::Shortest);
        let reporting = pin!(async {
            self.wait_until_slow(&dialer).await;
            report_slow(progress, &addresses);
            // Only `connecting` ends the attempt.
            pending::<Infallible>().await
        });
        let Either::Left((result, _)) = select(connecting, reporting).await;
        result
    }

    /// Waits until an attempt that starts now counts as slow.
    async fn wait_until_slow(&self, dialer: &Dialer) {
        let runtime = &self.config.runtime;
        let patience = match self.config.connection_timeout {
            Timeout::Default(_) => FIRST_CONNECT_WAIT,
            Timeout::Set(timeout) => timeout,
        };
        runtime.sleep(patience).await;
        dialer.first_contact.wait_while_prompt(runtime.now() + PROMPT_SERVER_WAIT).await;
    }
}

/// Publishes that an attempt is slow, unless there is an earlier error.
fn report_slow(progress: &watch::Sender<Progress>, addresses: &str) {
    let message = "not connected yet: the server is slow or silent, and connecting goes on";
    progress.send_if_modified(|progress| {
        let is_starting = matches!(progress, Progress::Starting);
        if is_starting {
            *progress = Progress::Slow(connecting_to(addresses, unavailable(message)));
        }
        is_starting
    });
}

fn no_executor() -> Error {
    let message = "not connected yet, and no executor runs the task that connects";
    Error::new(ErrorKind::Unavailable, Effect::None, message)
}

/// The connecting task. It retries until the backend is connected or dropped. Even permanent errors
/// are retried, since an operator may fix the server.
async fn until_connected(state: Weak<BackendState>, progress: watch::Sender<Progress>) {
    let mut failed_attempts = 0;
    let mut logged_causes = Vec::new();
    while let Some(state) = state.upgrade() {
        let Err(error) = state.attempt(&progress).await else {
            if !logged_causes.is_empty() {
                observe::info!("connected to the server");
            }
            return;
        };

        let succeeded = false;
        observe::backend::reconnected(observe::backend::Link::Commands, succeeded);
        let cause = error.to_string();
        if logged_causes.len() < MAX_LOGGED_CAUSES && !logged_causes.contains(&cause) {
            logged_causes.push(cause);
            let error: &(dyn std::error::Error + 'static) = &error;
            observe::warn!(error, "not connected to the server yet, trying again");
        }
        progress.send_replace(Progress::Failed(error));

        let runtime = &state.config.runtime;
        let sleep = runtime.sleep(RETRY_BACKOFF.delay(failed_attempts, runtime.entropy()));
        // Let the backend be dropped during the sleep.
        drop(state);
        sleep.await;
        failed_attempts = failed_attempts.saturating_add(1);
    }
}
