//! An `acquire` that stays pending in the background while a sequence continues.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
};

use futures::FutureExt as _;
use leasehold::{
    Result,
    backend::{Acquire, AcquireRequest},
};

use super::{
    linearize::{Event, Outcome},
    model::Change,
};
use crate::suite::trial::{AcquireTask, Moment, Trial};

/// A spawned `acquire` that can be suspended. Dropping it cancels the call.
pub(super) struct Waiter {
    pub(super) request: AcquireRequest,
    task: AcquireTask,
    result: Option<Result<Acquire>>,
    suspended: Arc<AtomicBool>,
    /// When polling of the call stopped.
    suspended_at: Option<Moment>,
}

impl Waiter {
    /// Spawns the call, and waits until it appears in the queue or completes.
    pub(super) async fn start(
        trial: &Trial,
        request: AcquireRequest,
    ) -> Result<(Self, Event), String> {
        let from = trial.moment();
        let queue_deadline = trial.now() + trial.timeout() / 2;

        let backend = Arc::clone(&trial.backend);
        let owned_request = request.clone();
        let deadline = trial.far_deadline();
        let mut acquire = async move { backend.acquire(&owned_request, deadline).await }.boxed();

        let suspended = Arc::<AtomicBool>::default();
        let is_suspended = Arc::clone(&suspended);
        let task = trial.spawn(poll_fn(move |context| {
            if is_suspended.load(Ordering::Relaxed) {
                Poll::Pending
            } else {
                acquire.poll_unpin(context)
            }
        }));
        let mut waiter = Self { request, task, result: None, suspended, suspended_at: None };

        loop {
            trial.settle().await;
            let key = waiter.request.key();
            let holder = waiter.request.holder();
            let queue = trial.backend.inspect(key).await.map(|state| state.waiters);
            let queued = queue.is_ok_and(|queue| queue.iter().any(|entry| entry.holder == *holder));
            if queued || waiter.try_result().is_some() {
                let change = Change::Wait(waiter.request.clone());
                let to = trial.moment();
                return Ok((waiter, Event { change, from, to, outcome: Outcome::Applied }));
            }

            if trial.now() >= queue_deadline {
                let holder = waiter.request.holder();
                return Err(format!(
                    "the acquire of {holder} has neither ended nor joined the queue"
                ));
            }
            trial.tick().await;
        }
    }

    /// Collects the result of the call, if it has completed.
    pub(super) fn try_result(&mut self) -> Option<&Result<Acquire>> {
        if self.result.is_none()
            && self.task.is_finished()
            && let Some(result) = tokio::task::unconstrained(&mut self.task).now_or_never()
        {
            self.result = Some(result.unwrap_or_else(|panic| panic!("{panic}")));
        }
        self.result.as_ref()
    }

    /// Returns the result of the call in the form that the model uses.
    pub(super) fn wait_result(&mut self) -> Option<String> {
        Some(match self.try_result()? {
            Ok(Acquire::Granted(_)) => "Granted".to_owned(),
            Ok(Acquire::TimedOut(_)) => "TimedOut".to_owned(),
            Err(error) => format!("{:?}", error.kind()),
        })
    }

    /// Stops polling the call, so that it does not react to a wake-up.
    pub(super) fn suspend(&mut self, trial: &Trial) {
        self.suspended_at = Some(trial.moment());
        self.suspended.store(true, Ordering::Relaxed);
    }

    /// Drops the call. The event has no upper bound, since the backend may clean up later.
    pub(super) fn drop_now(self, trial: &Trial) -> Event {
        let from = self.suspended_at.unwrap_or_else(|| trial.moment());
        let change = Change::Drop(self.request.id());
        Event { change, from, to: Moment::NEVER, outcome: Outcome::Applied }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.task.abort();
    }
}
