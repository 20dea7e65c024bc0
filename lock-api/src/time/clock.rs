//! The clock trait, and sleeps and timeouts built on it.

use std::{
    fmt::Debug,
    pin::Pin,
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use futures::future::BoxFuture;
use pin_project_lite::pin_project;

use crate::Timestamp;

/// A future that completes at a deadline. Dropping it cancels the timer.
pub type Sleep = BoxFuture<'static, ()>;

/// A monotonic clock with timers.
///
/// `now` never decreases. A sleep never completes before its deadline on the same clock, but
/// scheduling can delay it. Code that needs exact timing should check `now` instead of relying on a
/// timer.
pub trait Clock: Debug + Send + Sync + 'static {
    /// Returns the current time.
    fn now(&self) -> Timestamp;

    /// Waits until `deadline`, or completes immediately if it has passed.
    fn sleep_until(&self, deadline: Timestamp) -> Sleep;

    /// Returns `true` if the current thread can start a timer. With tokio, this requires a runtime
    /// context.
    fn can_sleep(&self) -> bool {
        true
    }

    /// Returns the wall-clock time, which a [`Job`](crate::Job) uses to determine its periods.
    ///
    /// It can step at any time, so leases never depend on it. The default is the system time. A
    /// test clock should return a time that advances with [`now`](Self::now).
    #[expect(clippy::disallowed_methods, reason = "everything else takes it from here")]
    fn system_time(&self) -> SystemTime {
        SystemTime::now()
    }
}

/// Waits for `duration` on this clock.
pub fn sleep(clock: &dyn Clock, duration: Duration) -> Sleep {
    clock.sleep_until(clock.now() + duration)
}

/// Runs `future` until `deadline`. On timeout, drops it and returns `None`.
///
/// The future is polled before the timer, so it wins if both are ready.
pub async fn timeout_at<F: Future>(
    clock: &dyn Clock,
    deadline: Timestamp,
    future: F,
) -> Option<F::Output> {
    Timeout { future, timer: || clock.sleep_until(deadline), started: None }.await
}

/// Runs `future` for `timeout` at the most, counted from when it first has to wait.
pub fn timeout<F: Future>(
    clock: &dyn Clock,
    timeout: Duration,
    future: F,
) -> impl Future<Output = Option<F::Output>> {
    Timeout { future, timer: move || sleep(clock, timeout), started: None }
}

pin_project! {
    /// Makes the timer when `future` has to wait. A future that is ready at once needs neither a
    /// timer nor a reading of the clock. An `async fn` would be twice as large, in every operation.
    struct Timeout<F, T> {
        #[pin]
        future: F,
        timer: T,
        started: Option<Sleep>,
    }
}

impl<F: Future, T: Fn() -> Sleep> Future for Timeout<F, T> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(output) = this.future.poll(context) {
            return Poll::Ready(Some(output));
        }
        this.started.get_or_insert_with(&*this.timer).as_mut().poll(context).map(|()| None)
    }
}
