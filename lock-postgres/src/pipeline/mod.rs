//! Passes the operations of all tasks to the one task that has the connection, in batches.
//!
//! [`Pipeline::call`] encodes an operation as a [`Submission`], sends it to the [`worker`], and
//! awaits the response. The worker has one round trip in flight at a time, and relies on these
//! parts:
//!
//! | Module | Job |
//! |---|---|
//! | [`intake`] | receives submissions, and keeps them in the [`backlog`] by priority |
//! | [`linger`] | delays a batch briefly, so that more callers can join it |
//! | [`unsent`] | skips the release of a request that was never sent |
//! | [`activity`] | notices when the process is idle |
//! | [`interest`] | decides when the connection listens for notifications |
//! | [`server_state`] | follows the server's clock and pauses, and restores lost minimum holds |

mod activity;
mod backlog;
mod intake;
mod interest;
mod linger;
mod pause_log;
mod recent_holds;
mod server_state;
mod submission;
mod unsent;
mod worker;

use std::{future::poll_fn, pin::pin, sync::Arc};

use leasehold::{
    __internal::{Mutex, report_reconnect},
    Effect, Error, LockKey, Result, Runtime,
    backend::Connecting,
    observe, timeout_at,
};
use tokio::{
    sync::{mpsc, oneshot},
    task::unconstrained,
};

pub(crate) use self::submission::Priority;
use self::submission::Submission;
use crate::{
    connect::{Readiness, Shared, ValidatedConfig},
    error::{id_reused, stopped},
    inbox::Inbox,
    min_holds::MinHoldTracker,
    protocol::{Op, Response},
    schema::LockSchema,
};

/// The callers' end of the queue to the task that has the connection.
///
/// A release can't overtake the acquire that it gives up: that was sent before it, or is not sent
/// any more. The task ends when this is dropped and all operations are sent.
pub(crate) struct Pipeline {
    shared: Arc<Shared>,
    min_holds: MinHoldTracker,
    submissions: Mutex<Option<mpsc::UnboundedSender<Submission>>>,
}

impl Pipeline {
    /// Connects at the first operation.
    pub(crate) fn new(settings: ValidatedConfig) -> Self {
        let inbox = Inbox::new(&settings.dialer.runtime);
        let readiness = Readiness::new(settings.dialer.timeout.get());
        let min_holds = MinHoldTracker::new(settings.dialer.runtime.clone());
        Self {
            shared: Arc::new(Shared { settings, inbox, readiness }),
            min_holds,
            submissions: Mutex::new(None),
        }
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.shared.settings.dialer.runtime
    }

    pub(crate) fn server(&self) -> &str {
        &self.shared.settings.dialer.display_name
    }

    pub(crate) fn schema(&self) -> &LockSchema {
        &self.shared.settings.schema
    }

    pub(crate) fn has_listen_url(&self) -> bool {
        self.shared.settings.listener.is_some()
    }

    pub(crate) fn inbox(&self) -> &Inbox {
        &self.shared.inbox
    }

    pub(crate) const fn min_holds(&self) -> &MinHoldTracker {
        &self.min_holds
    }

    /// Connects now. A permanent error of the `listen_url` fails this too.
    pub(crate) async fn connect(&self) -> Result<()> {
        self.runtime().ready()?;
        let (caller, connected) = oneshot::channel();
        *self.submissions.lock() = self.spawn_worker(Some(caller));
        unconstrained(connected).await.map_err(|_| stopped())??;

        let Some(listener) = &self.shared.settings.listener else { return Ok(()) };
        let mut listening = self.inbox().listen_result.subscribe();
        let attempt = async { listening.wait_for(Option::is_some).await.ok()?.clone() };
        let wait = listener.timeout.get() / 5;
        let deadline = self.runtime().now() + wait;
        let attempt = timeout_at(self.runtime().clock(), deadline, unconstrained(attempt)).await;

        match attempt.flatten().unwrap_or_else(|| Err(Error::no_answer("connect", wait))) {
            Err(error) if error.is_retryable() => {
                let error = &error as &dyn std::error::Error;
                observe::warn!(
                    server = listener.display_name,
                    error,
                    "waiters poll until listen_url works"
                );
                Ok(())
            }
            attempt => attempt.map_err(|error| error.with_context("listen_url")),
        }
    }

    /// Waits a limited time for the first connection, or for the first after an idle period. `None`
    /// if there has been one.
    pub(crate) fn first_connection(&self) -> Option<Connecting<'_>> {
        let readiness = &self.shared.readiness;
        if readiness.was_connected() {
            return None;
        }

        Some(Box::pin(readiness.wait(self.runtime(), || {
            // The task connects for this submission, but does not send it, since its caller is
            // gone.
            let (caller, _) = oneshot::channel();
            if self.push(Priority::Usual, &Op::named("health"), Some(caller)).is_err() {
                readiness.record_attempt(false, self.runtime().now());
            }
        })))
    }

    /// Does an operation. If the future is dropped before its turn, nothing is sent.
    pub(crate) async fn call(&self, op: Op<'_>) -> Result<Response> {
        self.call_as(if op.op == "extend" { Priority::Renewal } else { Priority::Usual }, op).await
    }

    /// As [`call`](Self::call), with this priority.
    pub(crate) async fn call_as(&self, priority: Priority, op: Op<'_>) -> Result<Response> {
        let response = match self.submit(priority, &op).await {
            Ok(Response::StaleConnection(error)) => self.resubmit(priority, &op, error).await,
            response => response,
        };
        let error = match response {
            Ok(Response::IdReused) => id_reused(),
            Ok(Response::LimitMismatch(in_use)) => Error::limit_mismatch(in_use),
            Ok(response) => return Ok(response),
            Err(error) => error,
        };

        let error = error.with_operation(match op.op {
            "poll" => "acquire",
            "leave" => "release",
            name => name,
        });
        match op.keys[..] {
            [key] => Err(error.with_key(&LockKey::new(key)?)),
            _ => Err(error),
        }
    }

    /// Does an operation whose response nobody needs.
    pub(crate) fn send(&self, priority: Priority, op: &Op<'_>) {
        let _unsent = self.push(priority, op, None);
    }

    async fn submit(&self, priority: Priority, op: &Op<'_>) -> Result<Response> {
        let (caller, response) = oneshot::channel();
        self.push(priority, op, Some(caller))?;

        // Under a `block_on` within a task, tokio's budget is never refilled.
        let mut response = pin!(unconstrained(response));
        let response = poll_fn(|context| {
            let polled = response.as_mut().poll(context);
            if polled.is_pending()
                && let Some(end) = self.shared.readiness.reconnect_end()
            {
                report_reconnect(end);
            }
            polled
        });
        response.await.map_err(|_| stopped())?
    }

    /// Repeats an operation that has failed on a stale connection, where that is harmless. An idle
    /// process is then no worse off than if it had disconnected.
    async fn resubmit(&self, priority: Priority, op: &Op<'_>, first: Error) -> Result<Response> {
        // A second one of these could hit the next holder, or report that there was no lease.
        if matches!(op.op, "revoke" | "release" | "leave") || op.revokes.is_some() {
            return Err(first);
        }

        let may_be_done = first.effect() == Effect::Unknown;
        let is_try = op.terms.as_ref().is_some_and(|terms| terms.wait.is_none());
        match self.submit(priority, op).await {
            // The first try may yet be granted, and only an error makes its caller release it.
            Ok(Response::Held(held)) if may_be_done && is_try && !held.has_stale_session_ended => {
                Err(first)
            }
            Ok(Response::StaleConnection(_)) => Err(first.with_effect(Effect::Unknown)),
            Err(error) if may_be_done => Err(error.with_effect(Effect::Unknown)),
            response => response,
        }
    }

    fn push(
        &self,
        priority: Priority,
        op: &Op<'_>,
        caller: Option<oneshot::Sender<Result<Response>>>,
    ) -> Result<()> {
        self.runtime().ready()?;
        let submission = Submission::new(priority, op, caller, self.runtime().now())?;

        let mut submissions = self.submissions.lock();
        // The task may have ended with its executor.
        if submissions.as_ref().is_none_or(mpsc::UnboundedSender::is_closed) {
            *submissions = self.spawn_worker(None);
        }
        submissions
            .as_ref()
            .and_then(|submissions| submissions.send(submission).ok())
            .ok_or_else(stopped)
    }

    /// Starts [the task](worker::run) that has the connection. `None` if there is no executor.
    fn spawn_worker(
        &self,
        connected: Option<oneshot::Sender<Result<()>>>,
    ) -> Option<mpsc::UnboundedSender<Submission>> {
        self.runtime().can_spawn().then(|| {
            let (sender, arrivals) = mpsc::unbounded_channel();
            let working = worker::run(Arc::clone(&self.shared), arrivals, connected);
            self.runtime().spawn(Box::pin(working));
            sender
        })
    }
}
