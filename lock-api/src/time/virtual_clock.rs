//! A clock that moves only when a test advances it.

use std::{
    collections::BTreeMap,
    future::Future,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
    time::{Duration, SystemTime},
};

use super::{Clock, Sleep, Timestamp, workers};
use crate::{mutex::Mutex, runtime::yielding::yield_now};

/// A manually advanced clock for tests, which works on any executor.
///
/// The clock starts at its origin. [`advance`](Self::advance) stops at every timer deadline and
/// lets the woken tasks run before it continues. For example, advancing by 30 s renews a lease six
/// times if its renewal interval is 5 s, whereas a single jump would let it expire. Timers with the
/// same deadline fire in the order in which they were first polled.
///
/// This clock does not drive tokio's timers. To test code that uses tokio's `sleep` or `timeout`,
/// use `leasehold_memory::MemoryBackend::paused`.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// use std::time::Duration;
/// use leasehold::{Clock, VirtualClock};
///
/// let clock = VirtualClock::new();
/// let nap = clock.sleep_until(clock.now() + Duration::from_secs(3600));
/// let nap = tokio::spawn(nap);
/// clock.advance(Duration::from_secs(3600)).await;
/// nap.await.unwrap();
/// # }
/// ```
#[derive(Clone, Debug, Default)]
pub struct VirtualClock(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Nanoseconds since the origin; changed only while the timers are locked, so that no timer is
    /// set for an instant that has passed.
    now: AtomicU64,
    /// Counts every use of the clock: the tasks have settled when none of them uses it any more.
    activity: AtomicU64,
    timers: Mutex<Timers>,
}

#[derive(Debug, Default)]
struct Timers {
    next_sequence: u64,
    pending: BTreeMap<TimerId, Waker>,
}

type TimerId = (Timestamp, u64);

/// The tasks have settled after this many rounds of the executor in a row without any use of the
/// clock.
const QUIET_ROUNDS: usize = 16;

/// The most rounds of the executor in all. A future that reads the clock at each poll would never
/// settle if the task that advances the clock polls it.
const MAX_ROUNDS: usize = 10_000;

/// How often to wait for other threads that are at work, before they count as never idle: 0.2 s or
/// more in all.
const MAX_WAITS: usize = 2_000;

impl VirtualClock {
    /// Creates a clock set to its origin.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Advances time by `duration`, stopping at each deadline to let the woken tasks run.
    ///
    /// This also works on tokio's multi-threaded runtime. It does not wait for I/O, for work in
    /// `spawn_blocking`, `block_in_place` or another executor, or for a task that never becomes
    /// idle.
    ///
    /// # Cancellation safety
    ///
    /// This method is cancel safe. If the future is dropped, the clock stays at the time it has
    /// reached.
    pub async fn advance(&self, duration: Duration) {
        let end = self.now() + duration;
        self.settle().await;

        while let Some(deadline) = self.next_deadline().filter(|deadline| *deadline <= end) {
            self.jump_to(deadline);
            self.settle().await;
        }

        self.jump_to(end);
        self.settle().await;
    }

    /// Lets all runnable tasks run without advancing time. Returns even if a task never becomes
    /// idle.
    pub async fn settle(&self) {
        let mut quiet = 0;
        let mut waits = 0;
        let mut seen = self.activity();

        for _ in 0..MAX_ROUNDS {
            if quiet == QUIET_ROUNDS {
                return;
            }

            yield_now().await;
            while waits < MAX_WAITS && workers::any_worker_busy() {
                quiet = 0;
                waits += 1;
                workers::yield_to_workers();
            }

            let activity = self.activity();
            quiet = if activity == seen { quiet + 1 } else { 0 };
            seen = activity;
        }
    }

    /// Jumps directly to `instant`, and fires the due timers in the same order as
    /// [`advance`](Self::advance).
    ///
    /// This is for executors that run the woken tasks themselves. Time never moves backward.
    pub fn jump_to(&self, instant: Timestamp) {
        let mut timers = self.0.timers.lock();
        self.0.now.fetch_max(instant.as_nanos(), Ordering::AcqRel);

        let last_due = (self.peek_now(), u64::MAX);
        if timers.pending.first_key_value().is_none_or(|(first, _)| *first > last_due) {
            return;
        }

        let later = timers.pending.split_off(&last_due);
        let due = std::mem::replace(&mut timers.pending, later);
        drop(timers);

        for waker in due.into_values() {
            waker.wake();
        }
    }

    /// Returns the earliest deadline of any pending timer.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Timestamp> {
        self.0.timers.lock().pending.keys().next().map(|(deadline, _)| *deadline)
    }

    /// Returns the number of pending timers.
    #[must_use]
    pub fn timers(&self) -> usize {
        self.0.timers.lock().pending.len()
    }

    /// The present instant, without counting as a use of the clock.
    fn peek_now(&self) -> Timestamp {
        Timestamp::from_nanos(self.0.now.load(Ordering::Acquire))
    }

    fn count_use(&self) {
        self.0.activity.fetch_add(1, Ordering::AcqRel);
    }

    fn activity(&self) -> u64 {
        self.0.activity.load(Ordering::Acquire)
    }
}

impl Clock for VirtualClock {
    fn now(&self) -> Timestamp {
        self.count_use();
        self.peek_now()
    }

    fn sleep_until(&self, deadline: Timestamp) -> Sleep {
        Box::pin(Timer { clock: self.clone(), deadline, sequence: None })
    }

    /// Returns the wall-clock time, treating the clock's origin as the Unix epoch.
    fn system_time(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.now().since(Timestamp::ORIGIN)
    }
}

/// A wait. Of several with the same deadline, the one that was polled first comes first.
struct Timer {
    clock: VirtualClock,
    deadline: Timestamp,
    sequence: Option<u64>,
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let clock = self.clock.clone();
        let mut timers = clock.0.timers.lock();

        // Only the beginning and the end of a wait count as activity: a task that polls its timers
        // again and again must not keep the others from settling.
        if clock.peek_now() >= self.deadline {
            clock.count_use();
            return Poll::Ready(());
        }

        let sequence = match self.sequence {
            Some(sequence) => sequence,
            None => {
                clock.count_use();
                timers.next_sequence += 1;
                *self.sequence.insert(timers.next_sequence)
            }
        };
        timers.pending.insert((self.deadline, sequence), context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some(sequence) = self.sequence {
            self.clock.0.timers.lock().pending.remove(&(self.deadline, sequence));
        }
    }
}
