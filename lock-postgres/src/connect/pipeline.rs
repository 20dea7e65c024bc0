//! Passes the operations of all tasks to the one task that has the connection.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use leasehold::{__internal::Mutex, Error, LockKey, Result, Runtime, backend::Connecting};
use tokio::{
    sync::{OnceCell, mpsc, oneshot},
    task::unconstrained,
};

use super::{
    backlog::{Job, Priority},
    settings::Checked,
    worker::{self, Shared},
};
use crate::{
    error::{id_reused, stopped},
    inbox::Inbox,
    protocol::{Answer, Op},
    schema::LockSchema,
};

/// A release can't overtake the acquire that it gives up: that was sent before it, or is not sent
/// any more. The task ends when this is dropped and all operations are sent.
pub(crate) struct Pipeline {
    shared: Arc<Shared>,
    jobs: Mutex<Option<mpsc::UnboundedSender<Job>>>,
    first_attempt: OnceCell<()>,
}

impl Pipeline {
    /// Connects at the first operation.
    pub(crate) fn new(settings: Checked) -> Self {
        let inbox = Inbox::new(&settings.dialer.runtime, settings.listener.is_some());
        let shared = Arc::new(Shared { settings, inbox, was_connected: AtomicBool::new(false) });
        Self { shared, jobs: Mutex::new(None), first_attempt: OnceCell::new() }
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.shared.settings.dialer.runtime
    }

    pub(crate) fn server(&self) -> &str {
        &self.shared.settings.dialer.server
    }

    pub(crate) fn schema(&self) -> &LockSchema {
        &self.shared.settings.schema
    }

    pub(crate) fn inbox(&self) -> &Inbox {
        &self.shared.inbox
    }

    /// Connects now, and waits until both connections work.
    pub(crate) async fn connect(&self) -> Result<()> {
        self.ask(Priority::Usual, &Op { is_patient: true, ..Op::named("sweep") }).await?;
        if self.shared.settings.listener.is_none() {
            return Ok(());
        }
        let mut listening = self.inbox().listening.subscribe();
        let attempt =
            unconstrained(listening.wait_for(Option::is_some)).await.map_err(|_| stopped())?;
        attempt.clone().unwrap_or(Ok(())).map_err(|error| error.with_context("listen_url"))
    }

    /// Until there has been a connection: waits for the end of the first attempt to make one.
    pub(crate) fn first_connection(&self) -> Option<Connecting<'_>> {
        if self.shared.was_connected.load(Ordering::SeqCst) {
            return None;
        }
        let health = || Op { is_patient: true, ..Op::named("health") };
        let attempt = move || async move { drop(self.ask(Priority::Usual, &health()).await) };
        Some(Box::pin(async move { *unconstrained(self.first_attempt.get_or_init(attempt)).await }))
    }

    /// Does an operation once. If the future is dropped before its turn, nothing is sent.
    pub(crate) async fn call(&self, op: Op<'_>) -> Result<Answer> {
        self.call_as(if op.op == "extend" { Priority::Renewal } else { Priority::Usual }, op).await
    }

    /// As [`call`](Self::call), with this priority.
    pub(crate) async fn call_as(&self, priority: Priority, op: Op<'_>) -> Result<Answer> {
        let error = match self.ask(priority, &op).await {
            Ok(Answer::IdReused) => id_reused(),
            Ok(Answer::LimitMismatch(in_use)) => Error::limit_mismatch(in_use),
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        let error = error.with_operation(if op.op == "poll" { "acquire" } else { op.op });
        match op.keys[..] {
            [key] => Err(error.with_key(&LockKey::new(key)?)),
            _ => Err(error),
        }
    }

    /// Does an operation whose answer nobody needs.
    pub(crate) fn send(&self, priority: Priority, op: &Op<'_>) {
        let _unsent = self.push(priority, op, None);
    }

    async fn ask(&self, priority: Priority, op: &Op<'_>) -> Result<Answer> {
        let (caller, answer) = oneshot::channel();
        self.push(priority, op, Some(caller))?;
        // Under a `block_on` within a task, tokio's budget is never refilled.
        unconstrained(answer).await.map_err(|_| stopped())?
    }

    fn push(
        &self,
        priority: Priority,
        op: &Op<'_>,
        caller: Option<oneshot::Sender<Result<Answer>>>,
    ) -> Result<()> {
        self.runtime().ready()?;
        let job = Job::new(priority, op, caller, self.runtime().now())?;
        let mut jobs = self.jobs.lock();
        // The task may have ended with its executor.
        if jobs.as_ref().is_none_or(mpsc::UnboundedSender::is_closed) && self.runtime().can_spawn()
        {
            let (sender, receiver) = mpsc::unbounded_channel();
            self.runtime().spawn(Box::pin(worker::run(Arc::clone(&self.shared), receiver)));
            *jobs = Some(sender);
        }
        jobs.as_ref().and_then(|jobs| jobs.send(job).ok()).ok_or_else(stopped)
    }
}
