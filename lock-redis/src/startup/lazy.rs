//! Connects in the background, for `connect_lazy`.
//!
//! A task retries until an attempt succeeds, and publishes each error in a watch channel.
//! Operations wait on that channel in [`Startup::wait`]. The task's end closes the channel, which
//! wakes them.

use std::{
    convert::Infallible,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::{Either, pending, select};
use leasehold::{Backoff, Effect, Error, ErrorKind, Result, Timestamp, observe, timeout_at};
use leasehold_net::Timeout;

use super::{QuarantineWait, Startup};
use crate::{
    connection::Dialer,
    error::{connecting_to, unavailable},
    queue::Queue,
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

impl Startup {
    /// Starts the connecting task, or restarts it if its executor has dropped it. Does nothing once
    /// the backend is connected. Returns a receiver for the task's latest error.
    pub(crate) fn ensure_connecting(self: &Arc<Self>) -> watch::Receiver<Option<Error>> {
        let mut failure = self.failure.lock();
        let runtime = &self.config.runtime;
        // This fails once the task has dropped its sender.
        let is_task_running = failure.has_changed().is_ok();
        if !is_task_running && self.connected().is_none() && runtime.can_spawn() {
            let (sender, receiver) = watch::channel(None);
            runtime.spawn(Box::pin(until_connected(Arc::downgrade(self), sender)));
            *failure = receiver;
        }
        failure.clone()
    }

    /// Waits until the backend is connected.
    ///
    /// `until` limits only the wait for retries, and defaults to one `response_timeout` from now.
    pub(crate) async fn wait(self: &Arc<Self>, until: Option<Timestamp>) -> Result<&Arc<Queue>> {
        let runtime = &self.config.runtime;
        let mut failure = self.ensure_connecting();
        let until = until.unwrap_or_else(|| runtime.now() + self.config.response_timeout.get());

        // Wait for the first attempt to fail or to count as slow. Success closes the channel, which
        // ends both of these waits.
        failure.wait_for(Option::is_some).await.ok();
        // Wait for the retries, unless they are pointless.
        timeout_at(runtime.clock(), until, failure.wait_for(is_permanent)).await;

        if let Some(queue) = self.connected() {
            return Ok(queue);
        }
        let error = failure.borrow().clone().unwrap_or_else(no_executor);
        // Whatever the attempt has sent, the caller's operation was not sent.
        Err(error.with_effect(Effect::None))
    }

    /// Makes one attempt. If it takes longer than a call should wait, it reports that in `failure`
    /// and continues.
    async fn attempt(&self, failure: &watch::Sender<Option<Error>>) -> Result<Arc<Queue>> {
        let dialer = self.dialer()?;
        // A longer quarantine is left to the waiting operations, which have their own deadlines.
        let connecting = self.connect_with(&dialer, QuarantineWait::Shortest);
        let reporting = pin!(self.report_slow_attempt(&dialer, failure));
        match select(connecting, reporting).await {
            Either::Left((result, _)) => result,
            Either::Right((Err(invalid_address), _)) => Err(invalid_address),
        }
    }

    /// Waits until the attempt counts as slow, and publishes that unless there is an earlier error.
    /// It then stays pending, so that the attempt goes on.
    async fn report_slow_attempt(
        &self,
        dialer: &Dialer,
        failure: &watch::Sender<Option<Error>>,
    ) -> Result<Infallible> {
        let runtime = &self.config.runtime;
        let patience = match self.config.connection_timeout {
            Timeout::Default(_) => FIRST_CONNECT_WAIT,
            Timeout::Set(timeout) => timeout,
        };
        runtime.sleep(patience).await;
        dialer.first_contact.wait_while_prompt(runtime.now() + PROMPT_SERVER_WAIT).await;

        let message = "not connected yet: the server is slow or silent, and connecting goes on";
        let error = connecting_to(&self.config.server.addresses()?, unavailable(message));
        failure.send_if_modified(|latest| {
            let is_first = latest.is_none();
            latest.get_or_insert(error);
            is_first
        });
        pending().await
    }
}

fn is_permanent(failure: &Option<Error>) -> bool {
    failure.as_ref().is_some_and(|error| !error.is_retryable())
}

fn no_executor() -> Error {
    let message = "not connected yet, and no executor runs the task that connects";
    Error::new(ErrorKind::Unavailable, Effect::None, message)
}

/// The connecting task. It retries until the backend is connected or dropped. Even permanent errors
/// are retried, since an operator may fix the server.
async fn until_connected(startup: Weak<Startup>, failure: watch::Sender<Option<Error>>) {
    let mut failed_attempts = 0;
    let mut logged_causes = Vec::new();
    while let Some(startup) = startup.upgrade() {
        let Err(error) = startup.attempt(&failure).await else {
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
        failure.send_replace(Some(error));

        let runtime = &startup.config.runtime;
        let sleep = runtime.sleep(RETRY_BACKOFF.delay(failed_attempts, runtime.entropy()));
        // Let the backend be dropped during the sleep.
        drop(startup);
        sleep.await;
        failed_attempts = failed_attempts.saturating_add(1);
    }
}
