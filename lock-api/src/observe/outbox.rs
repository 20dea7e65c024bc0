//! Delivers events and metrics from a background thread without blocking it.
//!
//! A subscriber or recorder may block on a full pipe or a locked stdout. A background thread must
//! not, because it renews leases and drives every timer. It therefore puts its reports in a bounded
//! queue, which another thread drains.

use std::{
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

use crate::per_process::PerProcess;

/// How many reports wait at most. Further ones are dropped and counted.
const CAPACITY: usize = 32_768;

/// This many reports end a pause, so that the pause is never why one is dropped.
const HIGH_WATER: usize = CAPACITY / 32;

/// The delivery thread exits after being idle for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// An event, or a change of a metric.
pub(super) trait Report: Send + 'static {
    /// The name of the thread that delivers these.
    const THREAD: &str;
    /// The delay after each delivery, which batches reports and avoids a system call for each.
    const BATCH_DELAY: Duration;

    fn deliver(self);

    /// Reports that this many were dropped, once deliveries go on.
    fn report_dropped(count: u64);
}

/// An outbox in a `static`. A forked child delivers only its own reports.
pub(super) type StaticOutbox<R> = LazyLock<PerProcess<Outbox<R>>>;

/// The reports of one kind, of all background threads.
pub(super) struct Outbox<R> {
    state: Mutex<State<R>>,
    has_work: Condvar,
    has_delivered: Condvar,
}

struct State<R> {
    queue: Vec<R>,
    posted: u64,
    delivered: u64,
    /// The greatest `posted` whose delivery a flush has asked for.
    flush_target: u64,
    dropped: u64,
    /// For how long flushes have waited since the last delivery.
    stalled_for: Duration,
    thread: ThreadState,
}

/// The state of the delivery thread.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ThreadState {
    Absent,
    /// It must be woken for a new report.
    Idle,
    Busy,
}

impl<R> Default for Outbox<R> {
    fn default() -> Self {
        let state = Mutex::new(State {
            queue: Vec::new(),
            posted: 0,
            delivered: 0,
            flush_target: 0,
            dropped: 0,
            stalled_for: Duration::ZERO,
            thread: ThreadState::Absent,
        });
        Self { state, has_work: Condvar::new(), has_delivered: Condvar::new() }
    }
}

impl<R: Report> Outbox<R> {
    /// Queues a report. Returns `false` if it was dropped, since the queue is full.
    pub(super) fn post(&'static self, report: R) -> bool {
        let mut state = self.state();
        let has_room = state.queue.len() < CAPACITY;
        if has_room {
            self.push(state, report);
        } else {
            state.dropped += 1;
        }
        has_room
    }

    /// Queues a report even if the queue is full.
    #[cfg(feature = "metrics")]
    pub(super) fn force_post(&'static self, report: R) {
        self.push(self.state(), report);
    }

    fn push(&'static self, mut state: MutexGuard<'_, State<R>>, report: R) {
        state.queue.push(report);
        state.posted += 1;

        match mem::replace(&mut state.thread, ThreadState::Busy) {
            ThreadState::Busy if state.queue.len() == HIGH_WATER => self.has_work.notify_one(),
            ThreadState::Busy => {}
            ThreadState::Idle => self.has_work.notify_one(),
            ThreadState::Absent => {
                let thread = thread::Builder::new().name(R::THREAD.to_owned());
                if thread.spawn(|| self.deliver()).is_err() {
                    // The next report tries again.
                    state.thread = ThreadState::Absent;
                }
            }
        }
    }

    /// Waits until all that was posted so far is delivered, and returns whether it is. Calls share
    /// their `timeout` while nothing moves, so a log that is stuck delays only the first.
    pub(super) fn flush(&self, timeout: Duration) -> bool {
        let mut state = self.state();
        let posted = state.posted;
        if state.delivered == posted {
            return true;
        }

        state.flush_target = posted;
        self.has_work.notify_one();

        let left = timeout.saturating_sub(state.stalled_for);
        let waited =
            self.has_delivered.wait_timeout_while(state, left, |state| state.delivered < posted);
        let (mut state, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        if wait.timed_out() {
            state.stalled_for = state.stalled_for.max(timeout);
        }
        !wait.timed_out()
    }

    /// The loop of the thread that delivers. It never holds the mutex while it calls a subscriber.
    fn deliver(&self) {
        let mut state = self.state();
        let mut batch = Vec::new();
        while !state.queue.is_empty() {
            mem::swap(&mut state.queue, &mut batch);
            let posted = state.posted;
            let dropped = mem::take(&mut state.dropped);
            drop(state);

            // A subscriber that panics costs one report, not all later ones.
            for report in batch.drain(..) {
                drop(catch_unwind(AssertUnwindSafe(|| report.deliver())));
            }
            if dropped > 0 {
                drop(catch_unwind(|| R::report_dropped(dropped)));
            }

            state = self.state();
            state.delivered = posted;
            state.stalled_for = Duration::ZERO;
            self.has_delivered.notify_all();
            state = self.wait_for_work(state);
        }
        state.thread = ThreadState::Absent;
    }

    /// Pauses so that reports gather, and then waits for one until the thread is to end.
    fn wait_for_work<'a>(&self, state: MutexGuard<'a, State<R>>) -> MutexGuard<'a, State<R>> {
        let paused = self.has_work.wait_timeout_while(state, R::BATCH_DELAY, |state| {
            state.queue.len() < HIGH_WATER && state.flush_target <= state.delivered
        });
        let (mut state, _) = paused.unwrap_or_else(PoisonError::into_inner);

        if state.queue.is_empty() {
            state.thread = ThreadState::Idle;
        }
        let waited =
            self.has_work.wait_timeout_while(state, IDLE_TIMEOUT, |state| state.queue.is_empty());
        waited.unwrap_or_else(PoisonError::into_inner).0
    }

    fn state(&self) -> MutexGuard<'_, State<R>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{SyncSender, sync_channel};

    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    /// A report whose batch delay outlasts any test.
    struct Signal(SyncSender<()>);

    impl Report for Signal {
        const THREAD: &str = "signals";
        const BATCH_DELAY: Duration = Duration::from_hours(1);

        fn deliver(self) {
            self.0.send(()).unwrap();
        }

        fn report_dropped(_: u64) {}
    }

    #[test]
    fn flush_or_high_water_mark_ends_the_batch_delay() {
        static OUTBOX: StaticOutbox<Signal> = StaticOutbox::new(Default::default);
        let (sender, delivered) = sync_channel(CAPACITY);
        let post = || assert!(OUTBOX.post(Signal(sender.clone())));

        for _ in 0..3 {
            post();
            assert!(OUTBOX.flush(TEST_TIMEOUT));
            delivered.try_recv().unwrap();
        }

        for _ in 0..2 * CAPACITY / HIGH_WATER {
            (0..HIGH_WATER).for_each(|_| post());
            (0..HIGH_WATER).for_each(|_| delivered.recv_timeout(TEST_TIMEOUT).unwrap());
        }
    }
}
