//! Passes the operations of all tasks to the *worker*, the one task that has the connection.
//!
//! [`Pipeline::call`] encodes an operation as a [`Submission`], sends it to the [`worker`], and
//! awaits the response. The [`Pipeline`] also starts the worker, and gives the backend access to
//! the settings and the inbox that both share. If the connection turns out to have been dropped
//! while the process was idle, `call` [repeats](Pipeline::resubmit) the operation once.
//!
//! The worker sends batches, with one round trip in flight at a time. It relies on these parts:
//!
//! | Module | Job |
//! |---|---|
//! | [`intake`] | receives submissions, and keeps them in the [`backlog`] by priority |
//! | [`linger`] | delays a batch briefly, so that more callers can join it |
//! | [`unsent`] | skips the release of a request that was never sent |
//! | [`activity`] | notices when the process is idle |
//! | [`listen_policy`] | decides when the connection listens for notifications |
//! | [`server_state`] | follows the server's clock and pauses, and restores lost minimum holds |

mod activity;
mod backlog;
mod intake;
mod linger;
mod listen_policy;
mod pause_log;
mod recent_holds;
mod server_state;
mod submission;
mod unsent;
mod worker;

use std::{future::poll_fn, pin::pin, sync::Arc, time::Duration};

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
    protocol::{Op, OpKind, Response},
    schema::LockSchema,
};

/// The callers' end of the channel to the worker.
///
/// A release never overtakes the acquire that it cancels: either the acquire was sent first, or it
/// is not sent at all. The worker ends when the pipeline is dropped and all operations are sent.
///
/// Waits for the worker are `unconstrained`. Otherwise a `block_on` within a task would hang once
/// tokio's cooperative budget is used up.
pub(crate) struct Pipeline {
    shared: Arc<Shared>,
    min_holds: MinHoldTracker,
    /// `None` while no worker was started.
    submissions: Mutex<Option<mpsc::UnboundedSender<Submission>>>,
}

impl Pipeline {
    /// Creates a pipeline that connects at its first operation, or in [`connect`](Self::connect).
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
        self.shared.settings.listen_dialer.is_some()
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

        let Some(dialer) = &self.shared.settings.listen_dialer else { return Ok(()) };
        // Locks work without notifications, so the listener gets only a part of its timeout here.
        match self.first_listen_result(dialer.timeout.get() / 5).await {
            Ok(()) => Ok(()),
            Err(error) if error.is_retryable() => {
                let error = &error as &dyn std::error::Error;
                observe::warn!(
                    server = dialer.display_name,
                    error,
                    "waiters poll until listen_url works"
                );
                Ok(())
            }
            Err(error) => Err(error.with_context("listen_url")),
        }
    }

    /// Waits for the result of the first attempt to listen at the `listen_url`.
    async fn first_listen_result(&self, timeout: Duration) -> Result<()> {
        let mut results = self.inbox().listen_result.subscribe();
        let deadline = self.runtime().now() + timeout;
        let first = unconstrained(results.wait_for(Option::is_some));

        if let Some(Ok(latest)) = timeout_at(self.runtime().clock(), deadline, first).await
            && let Some(result) = &*latest
        {
            return result.clone();
        }
        Err(Error::no_answer("connect", timeout))
    }

    /// A future that waits a limited time for the first connection, or for the first after an idle
    /// period. `None` if that connection was already made.
    pub(crate) fn pending_connection(&self) -> Option<Connecting<'_>> {
        let readiness = &self.shared.readiness;
        if readiness.has_connected_since_idle() {
            return None;
        }
        Some(Box::pin(readiness.wait(self.runtime(), || self.start_connecting())))
    }

    /// Makes the worker connect, by submitting an operation whose caller is already gone. The
    /// worker connects for any submission, and only then finds that it need not send this one.
    fn start_connecting(&self) {
        let (caller, _) = oneshot::channel();
        if self.enqueue(Priority::Normal, &Op::new(OpKind::Health), Some(caller)).is_err() {
            self.shared.readiness.record_failure(self.runtime().now());
        }
    }

    /// Runs an operation. If the future is dropped before the operation's turn, nothing is sent.
    pub(crate) async fn call(&self, op: Op<'_>) -> Result<Response> {
        let priority = if op.kind == OpKind::Extend { Priority::High } else { Priority::Normal };
        self.call_as(priority, op).await
    }

    /// Like [`call`](Self::call), with this priority.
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

        let error = error.with_operation(op.kind.name_in_errors());
        match op.keys[..] {
            [key] => Err(error.with_key(&LockKey::new(key)?)),
            _ => Err(error),
        }
    }

    /// Runs an operation whose response or failure nobody needs.
    pub(crate) fn send_detached(&self, priority: Priority, op: &Op<'_>) {
        let _may_fail = self.enqueue(priority, op, None);
    }

    /// Passes an operation to the worker once, and awaits its response.
    async fn submit(&self, priority: Priority, op: &Op<'_>) -> Result<Response> {
        let (caller, response) = oneshot::channel();
        self.enqueue(priority, op, Some(caller))?;

        // While the worker reconnects after an idle period, `report_reconnect` suspends the
        // locker's timeouts. That lasts for one poll only, so each pending poll calls it again.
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

    /// Repeats an operation that has failed on a *stale* connection: one that was kept during an
    /// idle period, and turned out to be dead. Keeping the connection thus causes no extra errors.
    async fn resubmit(
        &self,
        priority: Priority,
        op: &Op<'_>,
        first_error: Error,
    ) -> Result<Response> {
        if !op.is_repeatable() {
            return Err(first_error);
        }

        let first_may_take_effect = first_error.effect() == Effect::Unknown;
        let first_may_grant_lease = first_may_take_effect && op.is_try();
        match self.submit(priority, op).await {
            // Until the stale session has ended, it may still grant the first copy. Only an error
            // makes the caller release that lease.
            Ok(Response::Held(held)) if first_may_grant_lease && !held.has_stale_session_ended => {
                Err(first_error)
            }
            Ok(Response::StaleConnection(_)) => Err(first_error.with_effect(Effect::Unknown)),
            Err(error) if first_may_take_effect => Err(error.with_effect(Effect::Unknown)),
            response => response,
        }
    }

    /// Encodes an operation and puts it into the worker's channel.
    fn enqueue(
        &self,
        priority: Priority,
        op: &Op<'_>,
        caller: Option<oneshot::Sender<Result<Response>>>,
    ) -> Result<()> {
        self.runtime().ready()?;
        let submission = Submission::new(priority, op, caller, self.runtime().now())?;

        // The worker may not have started yet, or may have ended with its executor.
        let mut submissions = self.submissions.lock();
        if submissions.as_ref().is_none_or(mpsc::UnboundedSender::is_closed) {
            *submissions = self.spawn_worker(None);
        }

        let sender = submissions.as_ref().ok_or_else(stopped)?;
        sender.send(submission).map_err(|_| stopped())
    }

    /// Starts [the worker](worker::run), and returns its channel. `None` if there is no executor.
    /// With `connected`, the worker connects at once and reports the result there.
    fn spawn_worker(
        &self,
        connected: Option<oneshot::Sender<Result<()>>>,
    ) -> Option<mpsc::UnboundedSender<Submission>> {
        if !self.runtime().can_spawn() {
            return None;
        }

        let (sender, arrivals) = mpsc::unbounded_channel();
        self.runtime().spawn(Box::pin(worker::run(Arc::clone(&self.shared), arrivals, connected)));
        Some(sender)
    }
}
