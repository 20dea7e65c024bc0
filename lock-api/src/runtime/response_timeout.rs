//! A response timeout that compensates for callers that poll late.
//!
//! An operation may take several round trips, each of which starts only when the caller polls.
//! Under `buffer_unordered`, or next to a future that blocks, the first response can sit unread
//! until the timeout has passed. A late poll therefore gets extra time. Further late polls get it
//! only if the operation has made progress, so an unresponsive server still times out.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker, ready},
    time::Duration,
};

use futures::task::AtomicWaker;
use pin_project_lite::pin_project;

use crate::{Runtime, Sleep, Timestamp};

/// A poll is late if it comes this long after its timer, or a quarter of the extra time if that is
/// less. Shorter delays are those of any scheduler.
const LATE_AFTER: Duration = Duration::from_millis(100);

impl Runtime {
    /// Runs `future` for `timeout`, counted from when it first has to wait, and for `extra_time`
    /// from a late poll. The output is `None` if the time is over.
    pub(crate) fn response_timeout<F: Future>(
        &self,
        timeout: Duration,
        extra_time: Duration,
        future: F,
    ) -> ResponseTimeout<'_, F> {
        let timer = Timer { runtime: self, timeout, extra_time, alarm: None, progress: None };
        ResponseTimeout { future, timer }
    }
}

pin_project! {
    /// The future of [`Runtime::response_timeout`].
    pub(crate) struct ResponseTimeout<'a, F> {
        #[pin]
        future: F,
        timer: Timer<'a>,
    }
}

struct Timer<'a> {
    runtime: &'a Runtime,
    timeout: Duration,
    extra_time: Duration,
    /// `None` until the operation has to wait.
    alarm: Option<Alarm>,
    /// `None` until the first late poll, so that a prompt caller allocates nothing for it.
    progress: Option<Arc<Progress>>,
}

/// A timer for the deadline, or for the checkpoint before it.
struct Alarm {
    sleep: Sleep,
    at: Timestamp,
    deadline: Timestamp,
}

/// The operation's waker, which records that it was used.
#[derive(Default)]
struct Progress {
    was_woken: AtomicBool,
    caller: AtomicWaker,
}

impl<F> ResponseTimeout<'_, F> {
    /// When the extra time ends, if the last poll or an earlier one was late.
    pub(crate) fn end_of_extra_time(&self) -> Option<Timestamp> {
        let Timer { runtime, extra_time, alarm, progress, .. } = &self.timer;
        let alarm = alarm.as_ref()?;
        let now = runtime.now();

        if alarm.is_polled_late(now, *extra_time) {
            return Some(now + *extra_time);
        }
        progress.is_some().then_some(alarm.deadline)
    }
}

impl<F: Future> Future for ResponseTimeout<'_, F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();

        if this.timer.progress.is_none() {
            if let Poll::Ready(output) = this.future.as_mut().poll(context) {
                return Poll::Ready(Some(output));
            }
            let may_extend = true;
            if this.timer.poll_end(context, may_extend).is_ready() {
                return Poll::Ready(None);
            }
        }

        // From the first late poll on, which may be this one, the operation has our waker.
        let Some(progress) = &this.timer.progress else { return Poll::Pending };
        progress.caller.register(context.waker());
        let may_extend = progress.was_woken.swap(false, Ordering::AcqRel);
        let waker = Waker::from(Arc::clone(progress));

        match this.future.poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => this.timer.poll_end(context, may_extend).map(|()| None),
        }
    }
}

impl Timer<'_> {
    /// Ready when the time is over.
    fn poll_end(&mut self, context: &mut Context<'_>, mut may_extend: bool) -> Poll<()> {
        let Self { runtime, timeout, extra_time, .. } = *self;
        let alarm = self.alarm.get_or_insert_with(|| Alarm::set(runtime, timeout, extra_time));

        loop {
            ready!(alarm.sleep.as_mut().poll(context));

            if may_extend && alarm.is_polled_late(runtime.now(), extra_time) {
                may_extend = false;
                *alarm = Alarm::set(runtime, extra_time, extra_time);
                self.progress.get_or_insert_default();
            } else if alarm.at < alarm.deadline {
                alarm.at = alarm.deadline;
                alarm.sleep = runtime.sleep_until(alarm.deadline);
            } else {
                return Poll::Ready(());
            }
        }
    }
}

impl Alarm {
    /// Rings first at a checkpoint, half of the extra time before the deadline. A caller that comes
    /// back just at the deadline would otherwise look prompt, and leave its next step no time.
    fn set(runtime: &Runtime, timeout: Duration, extra_time: Duration) -> Self {
        let deadline = runtime.now() + timeout;
        let at = deadline.before(extra_time.min(timeout) / 2);
        Self { sleep: runtime.sleep_until(at), at, deadline }
    }

    fn is_polled_late(&self, now: Timestamp, extra_time: Duration) -> bool {
        !extra_time.is_zero() && now.since(self.at) > LATE_AFTER.min(extra_time / 4)
    }
}

impl Wake for Progress {
    fn wake(self: Arc<Self>) {
        self.was_woken.store(true, Ordering::Release);
        self.caller.wake();
    }
}
