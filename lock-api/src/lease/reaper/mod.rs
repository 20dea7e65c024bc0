//! Releases the leases of dropped guards and cancelled acquisitions in the background.

mod count;
mod pending_index;
mod ready;
mod releases;
mod wake_signal;

use std::{
    future::poll_fn,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Either, ready, select},
    stream::FuturesUnordered,
};
use tokio::task::unconstrained;

pub(crate) use self::{
    count::CountedRelease,
    pending_index::{Earlier, Keys, PendingIndex},
    releases::PendingRelease,
};

use self::releases::{Releases, Releasing, Sending};
use super::worker::{Worker, alarm};
use crate::{
    Error, LeaseId, LockBackend, LockKey, Release, Result, Runtime, Timestamp,
    join::join_all,
    observe,
    runtime::{Exclusive, unawaited::unawaited},
    this_thread,
};

/// How many releases are sent at once. There are so many that a part of the backend that does not
/// respond does not delay releases to the other parts.
const MAX_IN_FLIGHT: usize = 1024;

/// Releases leases and ids that were dropped. While the backend can't be reached, it tries again,
/// until the lease has run out.
#[derive(Debug, Default)]
pub(crate) struct Reaper {
    worker: Worker,
    releases: Arc<Releases>,
}

impl Reaper {
    /// Makes sure that the task runs on this executor.
    pub(crate) fn start(&self, runtime: &Runtime, executor: u64) {
        self.worker.ensure(runtime, executor, || {
            let state =
                TaskState { releases: Arc::clone(&self.releases), worker: self.worker.clone() };
            run(state, runtime.clone())
        });
    }

    /// Whether the task runs; see [`Worker`].
    pub(crate) fn is_running(&self) -> bool {
        self.worker.is_running()
    }

    /// Hands over a release. This blocks only a thread that is ending, which waits for it.
    ///
    /// With a background thread, the release is polled once here. That only queues it at a server's
    /// backend, ahead of the caller's next operation, with which it may share a round trip. The
    /// task sleeps on until the release wakes it: with its response, or else through its timeout. A
    /// thread that is ending can't set a timer, and leaves that poll to the task.
    pub(crate) fn hand_over(&self, mut release: PendingRelease, runtime: &Runtime) {
        let wake_signal = &self.releases.wake_signal;
        let notifications = wake_signal.notifications();
        let mut will_notify = false;

        if runtime.is_background() && !this_thread::is_ending() {
            let mut releasing = try_once(&release);
            let waker = Waker::from(Arc::clone(wake_signal));
            match releasing.poll_unpin(&mut Context::from_waker(&waker)) {
                Poll::Ready(released) => releasing = Box::pin(ready(released)),
                Poll::Pending => will_notify = true,
            }
            release.first_try = Some(Exclusive::new(releasing));
        }

        runtime.with_exit_guard(|exit_guard| {
            self.releases.push(release, exit_guard);
            // The response may have come before the release was in the queue.
            if !will_notify || wake_signal.notifications() != notifications {
                wake_signal.notify();
            }
        });
    }

    /// Retries the failed releases that end a minimum hold, without their pause. Call this when the
    /// server has responded, and before an exit: no expiry would free their keys soon.
    pub(crate) fn retry_holds(&self) {
        self.releases.retry_holds();
    }

    /// Whether the backend has every release that was handed over.
    pub(crate) fn has_sent_all(&self) -> bool {
        self.releases.all_sent()
    }

    /// Sends `operation` on these keys, but first the releases of dropped leases on them. If the
    /// reaper's task has not sent these releases yet, or has ended with its executor, they are sent
    /// from here.
    pub(crate) async fn release_then_send<T>(
        &self,
        runtime: &Runtime,
        keys: Keys<'_>,
        operation: BoxFuture<'_, T>,
    ) -> T {
        let new = self.releases.take_ready(keys).into_iter();
        let releasing =
            futures::future::join_all(new.filter_map(|sending| begin(runtime, sending)));

        loop {
            let one_sent = self.releases.count.next_end();
            if !self.releases.has_unsent(keys) {
                break;
            }
            one_sent.await;
        }

        match select(releasing, operation).await {
            Either::Left((_, operation)) => operation.await,
            // Releases without a response go back to the queue, and the task sends them once more.
            Either::Right((output, _)) => output,
        }
    }

    /// Sends the releases that are left, once, and drops those that get no immediate response.
    pub(crate) fn finish(&self, runtime: &Runtime) {
        for sending in self.releases.take_all_ready() {
            let _pending = begin(runtime, sending);
        }
        self.releases.forget();
        self.drop_exit_guards();
    }

    /// Waits until every release has completed or been abandoned. If nobody held the lease, or it
    /// has expired, one attempt is enough, and that is awaited only until `first_try_deadline`.
    pub(crate) async fn drained(&self, runtime: &Runtime, first_try_deadline: Option<Timestamp>) {
        self.retry_holds();
        loop {
            let one_ended = self.releases.count.next_end();
            let now = runtime.now();
            if !self
                .releases
                .are_worth_waiting_for(now, first_try_deadline.unwrap_or(Timestamp::MAX))
            {
                return;
            }
            select(
                pin!(one_ended),
                pin!(alarm(runtime, first_try_deadline.filter(|end| now < *end))),
            )
            .await;
        }
    }

    /// Stops threads from waiting for releases when they exit.
    pub(crate) fn drop_exit_guards(&self) {
        self.releases.drop_exit_guards();
    }

    /// Counts a release as pending until the returned value is dropped. Call this before the keeper
    /// forgets the lease, so that a shutdown misses no release.
    pub(crate) fn count_as_pending(&self) -> CountedRelease<'_> {
        self.releases.count.count_as_pending()
    }

    /// How many releases are still pending.
    pub(crate) fn pending(&self) -> usize {
        self.releases.pending()
    }

    /// How many releases ended without a response so far.
    pub(crate) fn unconfirmed(&self) -> u64 {
        self.releases.count.unconfirmed()
    }
}

impl Drop for Reaper {
    fn drop(&mut self) {
        self.releases.close();
    }
}

/// The reaper's task. It ends when the reaper is dropped and no release is left.
async fn run(state: TaskState, runtime: Runtime) {
    let releases = &state.releases;
    let mut in_flight = FuturesUnordered::new();

    loop {
        // Read before the queue: if the reaper is closed, every release that was handed over is in
        // the queue by now.
        let closed = releases.is_closed();
        while in_flight.len() < MAX_IN_FLIGHT
            && let Some(sending) = releases.next(&runtime)
        {
            in_flight.extend(begin(&runtime, sending));
        }

        let next_retry = releases.due();
        if closed && in_flight.is_empty() && next_retry.is_none() {
            return;
        }

        // With no room for another attempt, there is nothing to wake for but a response.
        let next_retry = next_retry.filter(|_| in_flight.len() < MAX_IN_FLIGHT);
        tokio::select! {
            biased;
            () = releases.wake_signal.notified() => {}
            Some(()) = in_flight.next() => {}
            () = alarm(&runtime, next_retry) => {}
        }
    }
}

/// The state of the reaper's task. If its executor shuts down and no other task can take over,
/// dropping this logs how many releases are left.
struct TaskState {
    releases: Arc<Releases>,
    worker: Worker,
}

impl Drop for TaskState {
    fn drop(&mut self) {
        let left = self.releases.queued();
        if left > 0 && self.worker.is_last() {
            observe::left_locked(left);
        }
    }
}

/// Polls a release at once, which sends it: the next request for the key waits until then. Returns
/// the rest of the try, unless that is over.
fn begin<'a>(runtime: &'a Runtime, mut sending: Sending<'a>) -> Option<BoxFuture<'a, ()>> {
    let _unsent = sending.unsent.take();
    let mut reaping = reap(runtime, sending).boxed();
    let completed = reaping.as_mut().now_or_never();
    completed.is_none().then_some(reaping)
}

/// Sends a release once, and plans another try if that may help.
async fn reap(runtime: &Runtime, mut sending: Sending<'_>) {
    let Some(release) = sending.release.as_mut() else { return };
    let mut releasing =
        release.first_try.take().unwrap_or_else(|| Exclusive::new(try_once(release)));
    let mut released = releasing.get_mut().await;

    let PendingRelease { keys, until, tried, .. } = &*release;
    if !tried {
        // Only the first try is reported here. `observe::reaped` reports the last.
        released =
            released.map(|response| observe::report_error("release", keys.first(), response));
    }

    match released {
        Some(Err(error)) if error.is_transient() && runtime.now() < *until => {
            sending.retry(runtime.now());
        }
        Some(Ok(response)) => sending.done(Some(response), runtime),
        Some(Err(_)) | None => sending.done(None, runtime),
    }
}

/// Releases an id on each of its keys, within one `timeout` for all. The result is
/// [`Release::Released`] if the lease was live on every key. `on_not_held` is called as soon as
/// one of several keys says that it was not, since the others may fail or respond late. A caller
/// that polls late gets `extra_time`.
pub(crate) async fn release_all(
    backend: &dyn LockBackend,
    runtime: &Runtime,
    keys: &[LockKey],
    id: LeaseId,
    timeout: Duration,
    extra_time: Duration,
    on_not_held: impl Fn() + Send + Sync,
) -> Result<Release> {
    runtime.ready()?;
    let releasing = match keys {
        [key] => backend.release(key, id),
        // In a box, this does not make the future of every release larger.
        _ => Box::pin(release_each(backend, keys, id, on_not_held)),
    };

    let released = runtime.response_timeout(timeout, extra_time, releasing).await;
    released.unwrap_or_else(|| Err(Error::no_answer("release", timeout)))
}

async fn release_each(
    backend: &dyn LockBackend,
    keys: &[LockKey],
    id: LeaseId,
    on_not_held: impl Fn() + Send + Sync,
) -> Result<Release> {
    let each = keys.iter().map(async |key| {
        let result = backend.release(key, id).await;
        if matches!(result, Ok(Release::NotHeld)) {
            on_not_held();
        }
        result.map_err(|error| error.with_key_if_missing(key))
    });
    let results = join_all(each).await;

    // The error decides whether the release is repeated, so a transient one goes first.
    let errors = results.iter().filter_map(|result| result.as_ref().err());
    if let Some(error) = errors.min_by_key(|error| !error.is_transient()) {
        return Err(error.clone());
    }

    let all_released = results.iter().all(|result| matches!(result, Ok(Release::Released)));
    Ok(if all_released { Release::Released } else { Release::NotHeld })
}

/// One try of a release.
fn try_once(release: &PendingRelease) -> Releasing {
    let backend = Arc::clone(&release.backend);
    let keys = release.keys.clone();
    let id = release.id;
    let timeout = release.timeout;

    Box::pin(async move {
        let no_extra_time = Duration::ZERO;
        // The first poll must send the release, also if the task has used up tokio's budget.
        let releasing = unconstrained(release_all(
            &*backend,
            backend.runtime(),
            &keys,
            id,
            timeout,
            no_extra_time,
            || (),
        ));

        // A backend that panics costs one release, not those of everybody after it.
        let mut releasing = pin!(AssertUnwindSafe(releasing).catch_unwind());
        poll_fn(|context| unawaited(|| releasing.poll_unpin(context))).await.ok()
    })
}
