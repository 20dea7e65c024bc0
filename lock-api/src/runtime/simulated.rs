//! What a simulator puts into the runtime of a simulated process.

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};

use super::Spawn;
use crate::{Error, LeaseId, LockKey, mutex::Mutex};

/// Observes what a backend does not see. A simulator fits the length of a run to the periods of its
/// jobs, reports a job that never succeeded, and tells an election from a lock, and a parked lease
/// from a leaked one.
pub trait SimListener: Send + Sync {
    /// This process has a job whose starts are `interval` apart, which differs from `period` only
    /// with a calendar. It now takes part in the run `id`, or without an id waits for the next one.
    fn note_period(&self, job: &LockKey, period: Duration, interval: Duration, id: Option<&str>);

    /// This process is about to call the job's work.
    fn note_work(&self, job: &LockKey);

    /// The job's work has returned `Ok`.
    fn note_success(&self, job: &LockKey);

    /// The job could not run because of `error`. `job` is `None` if its name is invalid.
    fn note_error(&self, job: Option<&LockKey>, error: &Error);

    /// This process is a candidate in the election on `key`.
    fn note_election(&self, key: &LockKey);

    /// This lease is left to expire on purpose.
    fn note_parked(&self, id: LeaseId);
}

/// Stands for the thread of a [`background`](super::Runtime::background) runtime, so that a
/// simulator can run the code of a backend as it runs in production.
pub trait SimulatedThread: Spawn {
    /// Has the thread poll `task`. The returned future ends with the task, and drops the task if
    /// it is dropped before.
    fn call(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()>;
}

/// Has `task` polled by `thread`, as [`Runtime::run`](super::Runtime::run) says.
pub(super) fn call<T: Send + 'static>(
    task: BoxFuture<'static, T>,
    thread: &dyn SimulatedThread,
) -> BoxFuture<'static, T> {
    let output = Arc::new(Mutex::new(None));
    let slot = Arc::clone(&output);
    let called = thread.call(Box::pin(task.map(move |value| *slot.lock() = Some(value))));

    // Without an output, the simulated process has crashed.
    Box::pin(
        called.then(move |()| {
            poll_fn(move |_| output.lock().take().map_or(Poll::Pending, Poll::Ready))
        }),
    )
}
