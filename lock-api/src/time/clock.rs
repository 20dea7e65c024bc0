//! Where time comes from.

use std::{
    fmt::Debug,
    pin::Pin,
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use futures::future::BoxFuture;
use pin_project_lite::pin_project;

use crate::Timestamp;

/// A wait that ends when its deadline has come. Dropping it forgets the timer.
pub type Sleep = BoxFuture<'static, ()>;

/// A source of time: what now is, and a wait until a later instant.
///
/// `now` never goes back. A wait ends no earlier than its deadline on this same clock; the
/// scheduler may make it later. Code that must be exact compares `now`, and does not rely on a
/// timer.
pub trait Clock: Debug + Send + Sync + 'static {
    /// The present instant.
    fn now(&self) -> Timestamp;

    /// Waits until `deadline`; ready at once if it has passed.
    fn sleep_until(&self, deadline: Timestamp) -> Sleep;

    /// Whether a wait can begin on this thread now. With tokio's timers, the thread must be on a
    /// tokio runtime.
    fn can_sleep(&self) -> bool {
        true
    }

    /// The time of day, by which a [`Job`](crate::Job) counts its periods. It can step at any time,
    /// so no lease depends on it. By default it is the machine's: a clock for tests should return
    /// one that moves with [`now`](Self::now).
    #[expect(clippy::disallowed_methods, reason = "everything else takes it from here")]
    fn system_time(&self) -> SystemTime {
        SystemTime::now()
    }
}

/// Waits for `duration` on this clock.
pub fn sleep(clock: &dyn Clock, duration: Duration) -> Sleep {
    clock.sleep_until(clock.now() + duration)
}

/// Runs `future` until `deadline`; `None` if the deadline came first, and then the future is
/// dropped.
///
/// The future is polled first, so one that is ready at its deadline still counts.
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
