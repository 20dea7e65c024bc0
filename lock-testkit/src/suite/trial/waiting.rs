//! Runs `acquire` calls in the background of a case, and asserts how they complete.

use std::{
    future::{Future, poll_fn},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures::{
    StreamExt as _,
    future::{Either, select},
    stream::FuturesUnordered,
};
use leasehold::{
    Contention, KeyState, LockKey, Result, Timestamp,
    backend::{Acquire, AcquireRequest},
};
use tokio::task::JoinHandle;

use super::{Lease, Trial, expect_ok};
use crate::suite::generate::MAX_POLL_INTERVAL;

/// A spawned `acquire` call.
pub(crate) type AcquireTask = JoinHandle<Result<Acquire>>;

impl Trial {
    /// Spawns an `acquire` whose deadline the case does not reach.
    pub(crate) fn spawn_acquire(&self, request: &AcquireRequest) -> AcquireTask {
        self.spawn_acquire_until(request, self.far_deadline())
    }

    pub(crate) fn spawn_acquire_until(
        &self,
        request: &AcquireRequest,
        deadline: Timestamp,
    ) -> AcquireTask {
        let backend = Arc::clone(&self.backend);
        let request = request.clone();
        self.spawn(async move { backend.acquire(&request, deadline).await })
    }

    /// Spawns a task that [`settle`](Self::settle) waits for, even while it blocks its thread.
    pub(crate) fn spawn(
        &self,
        task: impl Future<Output = Result<Acquire>> + Send + 'static,
    ) -> AcquireTask {
        let mut task = Box::pin(task);
        let active_polls = Arc::downgrade(&self.active_polls);

        tokio::spawn(poll_fn(move |context| {
            let _poll_guard = active_polls.upgrade();
            task.as_mut().poll(context)
        }))
    }

    /// Spawns an `acquire`, and waits until it is last in the queue, at `position` (from 1).
    pub(crate) async fn expect_queued(
        &self,
        request: &AcquireRequest,
        position: usize,
    ) -> AcquireTask {
        let waiting = self.spawn_acquire(request);
        self.expect_waiters(request.key(), position).await;
        waiting
    }

    /// Waits until the queue has exactly this many waiters. Panics after the trial's timeout.
    pub(crate) async fn expect_waiters(&self, key: &LockKey, waiters: usize) -> KeyState {
        let expected = format!("{waiters} waiters");
        self.expect_state(key, &expected, |state| state.waiters.len() == waiters).await
    }

    /// Polls `key` until its state satisfies `predicate`. Panics after the trial's timeout.
    pub(crate) async fn expect_state(
        &self,
        key: &LockKey,
        expected: &str,
        predicate: impl Fn(&KeyState) -> bool + Send,
    ) -> KeyState {
        let deadline = self.now() + self.timeout;
        loop {
            self.settle().await;
            let state = self.inspect(key).await;
            if predicate(&state) {
                return state;
            }

            assert!(self.now() < deadline, "expected {expected}, got {state:?}");
            self.tick().await;
        }
    }

    /// Waits for the output of `task`. Panics after the trial's timeout.
    pub(crate) async fn expect_finished<T: Send>(&self, task: JoinHandle<T>) -> T {
        self.expect_finished_within(self.timeout, task).await
    }

    async fn expect_finished_within<T: Send>(&self, timeout: Duration, task: JoinHandle<T>) -> T {
        let deadline = self.now() + timeout;
        loop {
            self.settle().await;
            if task.is_finished() {
                return task.await.unwrap_or_else(|error| panic!("{error}"));
            }

            assert!(self.now() < deadline, "still waiting after {timeout:?}");
            self.tick().await;
        }
    }

    /// Calls `acquire` in the current task, and asserts that it is granted. Use it only within
    /// [`run_clients`](Self::run_clients), which keeps the clock moving.
    pub(crate) async fn expect_acquired(&self, request: &AcquireRequest) -> Lease {
        match expect_ok(self.backend.acquire(request, self.far_deadline()).await) {
            Acquire::Granted(grant) => self.lease(request, grant),
            Acquire::TimedOut(held) => panic!("expected a grant of {request:?}, got {held:?}"),
        }
    }

    /// Runs concurrent clients to completion while time passes. Panics if they hang.
    pub(crate) async fn run_clients<F>(
        &self,
        clients: impl IntoIterator<Item = F> + Send,
    ) -> Vec<F::Output>
    where
        F: Future + Send,
        F::Output: Send,
    {
        // Shorter than the long TTL, whose expiry would unblock a client that hangs.
        self.run_clients_within(self.long_ttl().get() * 5 / 6, clients).await
    }

    pub(crate) async fn run_clients_within<F>(
        &self,
        timeout: Duration,
        clients: impl IntoIterator<Item = F> + Send,
    ) -> Vec<F::Output>
    where
        F: Future + Send,
        F::Output: Send,
    {
        // This polls only the clients that were woken. Polling the others would keep the clock from
        // settling.
        let clients: FuturesUnordered<_> = clients.into_iter().collect();
        let mut all_outputs = pin!(clients.collect::<Vec<_>>());

        let deadline = self.now() + timeout;
        while self.now() < deadline {
            let round = async {
                self.settle().await;
                self.tick().await;
            };
            if let Either::Left((outputs, _)) = select(all_outputs.as_mut(), pin!(round)).await {
                return outputs;
            }
        }

        panic!("the clients hang: no end after {timeout:?}");
    }

    /// Asserts that a spawned `acquire` is granted within the trial's timeout.
    pub(crate) async fn expect_wait_granted(
        &self,
        waiting: AcquireTask,
        request: &AcquireRequest,
    ) -> Lease {
        // Several keys have no common queue, so the backend may poll for them.
        let may_poll = request.keys().len() > 1;
        let timeout = if may_poll { self.timeout.max(MAX_POLL_INTERVAL) } else { self.timeout };

        match expect_ok(self.expect_finished_within(timeout, waiting).await) {
            Acquire::Granted(grant) => self.lease(request, grant),
            Acquire::TimedOut(held) => panic!("expected a grant of {request:?}, got {held:?}"),
        }
    }

    /// Asserts that a spawned `acquire` returns `TimedOut` within the trial's timeout.
    pub(crate) async fn expect_wait_timed_out(&self, waiting: AcquireTask) -> Contention {
        match expect_ok(self.expect_finished(waiting).await) {
            Acquire::TimedOut(held) => held,
            Acquire::Granted(grant) => panic!("expected a timeout, got {grant:?}"),
        }
    }

    /// Drops a spawned `acquire`, and asserts that it was still pending.
    pub(crate) async fn expect_cancelled(&self, waiting: AcquireTask) {
        waiting.abort();
        let result = waiting.await;
        assert!(result.is_err(), "the wait ended before it was cancelled: {result:?}");
        self.settle().await;
    }
}
