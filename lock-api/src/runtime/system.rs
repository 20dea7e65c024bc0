//! The real clock and real randomness, as a [`Runtime`](super::Runtime) has them by default.
#![expect(
    clippy::disallowed_methods,
    reason = "everything else takes time and randomness from here"
)]

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
    time::{Duration, Instant, SystemTime},
};

use futures::future::select;
use rand::{Rng, rand_core::UnwrapErr, rngs::SysRng};
use tokio::{runtime::Handle, task::unconstrained};

use super::{
    Background, Entropy,
    suspend::{SUSPEND_CHECK_INTERVAL, SuspendWatchers},
};
use crate::{Clock, Sleep, Timestamp};

/// Tokio's monotonic clock, plus any time that the system spent suspended.
///
/// # Paused time
///
/// This clock follows tokio's paused time, so `#[tokio::test(start_paused = true)]` controls it.
/// Use `tokio::time::sleep` in such tests, since it stops at each renewal. `tokio::time::advance`
/// skips over renewals, which loses leases even with keep-alive.
///
/// # System suspend
///
/// A lease keeps expiring on its server while the client is suspended, but the monotonic clock
/// stops on Linux and macOS. On Linux and Android, this clock compensates using the boot-time
/// clock. The first reading after a resume includes the suspended time, and pending sleeps notice
/// it within a second.
///
/// On other platforms, a holder can overestimate its lease's validity by the length of the suspend.
/// A hypervisor's pause can have that effect on any platform. Only fencing protects the resource in
/// these cases.
#[derive(Debug)]
pub struct SystemClock {
    origin: tokio::time::Instant,
    suspension: Arc<Suspension>,
}

impl SystemClock {
    /// Creates a clock whose origin is the current time.
    #[must_use]
    pub fn new() -> Self {
        // The boot-time clock is read before tokio's. A pause between the two then hides no
        // suspension, and only makes later readings compare the clocks more often.
        let suspension = Arc::new(Suspension::from_now());
        Self { origin: tokio::time::Instant::now(), suspension }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        self.suspension.now(|| match crate::this_thread::is_ending() {
            true => self.origin.into_std().elapsed(),
            false => self.origin.elapsed(),
        })
    }

    fn sleep_until(&self, deadline: Timestamp) -> Sleep {
        let origin = self.origin;
        let suspension = Arc::clone(&self.suspension);

        Box::pin(async move {
            let left = || deadline.since(suspension.now(|| origin.elapsed()));
            let Some(first) = first_part(left()) else { return };
            tokio_sleep(first).await;
            Box::pin(sleep(left, &suspension.watchers, super::spawn::current_handle, tokio_sleep))
                .await;
        })
    }

    fn can_sleep(&self) -> bool {
        Handle::try_current().is_ok()
    }

    /// Returns the wall-clock time, offset by the difference between tokio's paused time and real
    /// time.
    fn system_time(&self) -> SystemTime {
        let before = Instant::now();
        let tokio_now = tokio::time::Instant::now().into_std();
        let after = Instant::now();

        // Both differences are zero unless time is paused.
        SystemTime::now() + tokio_now.duration_since(after) - before.duration_since(tokio_now)
    }
}

/// Returns the initial part of a sleep, which needs no suspend watcher. Most sleeps are timeouts
/// that are dropped before it elapses.
fn first_part(left: Duration) -> Option<Duration> {
    (!left.is_zero()).then(|| left.min(SUSPEND_CHECK_INTERVAL))
}

/// Sleeps until no time is `left`, using the `timer` of an `executor` and waking after a suspend.
async fn sleep<T: Future<Output = ()> + Send>(
    left: impl Fn() -> Duration + Send + Sync,
    watchers: &SuspendWatchers,
    executor: impl Fn() -> Handle + Send + Sync,
    timer: impl Fn(Duration) -> T + Send + Sync,
) {
    while !left().is_zero() {
        let watcher = watchers.on(&executor());
        let resumed = pin!(watcher.notified());
        select(resumed, pin!(timer(left()))).await;
    }
}

/// Tokio's sleep. If it is polled on another executor than the one on which it was made, it ends at
/// once, because its timer may have ended with the old executor.
async fn tokio_sleep(duration: Duration) {
    // Outside of tokio, this panics with a clearer message than tokio's timer would.
    let _needed = super::spawn::current_handle();

    let executor = || Handle::try_current().map(|handle| handle.id()).ok();
    let mut sleep = pin!(tokio::time::sleep(duration));
    let made_on = executor();

    poll_fn(|context| match executor() {
        Some(current) if Some(current) != made_on => Poll::Ready(()),
        _ => sleep.as_mut().poll(context),
    })
    .await;
}

/// As [`SystemClock`], but with the timers of the background thread. It ignores tokio's paused
/// time, which only some threads would see.
#[derive(Clone, Debug)]
pub(super) struct BackgroundClock(Arc<Readings>);

#[derive(Debug)]
struct Readings {
    /// The boot-time clock at the origin, where there is one.
    boot_origin: Option<Timestamp>,
    origin: Instant,
    thread: Arc<Background>,
    watchers: SuspendWatchers,
}

impl BackgroundClock {
    pub(super) fn new(thread: Arc<Background>) -> Self {
        let boot_origin = boot_time();
        let watchers = SuspendWatchers::new(boot_ahead_of_monotonic);
        Self(Arc::new(Readings { boot_origin, origin: Instant::now(), thread, watchers }))
    }

    /// Sleeps with a timer of the background thread. In a forked child it ends at once.
    async fn timer(&self, duration: Duration) {
        let thread = self.0.thread.expect_thread();
        let mut sleep = pin!({
            let _entered = thread.executor.enter();
            // Under a `block_on` within a task, tokio's budget is never refilled.
            unconstrained(tokio::time::sleep(duration))
        });

        poll_fn(|context| match thread.is_forked() {
            true => Poll::Ready(()),
            false => sleep.as_mut().poll(context),
        })
        .await;
    }
}

impl Clock for BackgroundClock {
    fn now(&self) -> Timestamp {
        if self.0.thread.is_forked() {
            // A forked child has no timers and no leases. So every wait and lease is over.
            return Timestamp::MAX;
        }

        // The boot-time clock is the monotonic one plus the suspended time, in one reading.
        match boot_time().zip(self.0.boot_origin) {
            Some((now, origin)) => {
                Timestamp::from_nanos(now.as_nanos().saturating_sub(origin.as_nanos()))
            }
            None => Timestamp::ORIGIN + self.0.origin.elapsed(),
        }
    }

    fn sleep_until(&self, deadline: Timestamp) -> Sleep {
        let clock = self.clone();
        Box::pin(async move {
            let Some(first) = first_part(deadline.since(clock.now())) else { return };
            clock.timer(first).await;

            let Readings { thread, watchers, .. } = &*clock.0;
            let left = || deadline.since(clock.now());
            let executor = || Handle::clone(&thread.expect_thread().executor);
            Box::pin(sleep(left, watchers, executor, |duration| clock.timer(duration))).await;
        })
    }
}

/// Returns the wall-clock time since the Unix epoch, for reporting clock skew against a server.
///
/// The wall clock can step at any time, so no locking decision depends on it.
#[must_use]
pub fn wall_clock() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// How long the machine has been suspended since a first reading: by how much the boot-time clock
/// has run ahead of the monotonic one. It only grows.
#[derive(Debug)]
struct Suspension {
    boot_at_first: Option<Timestamp>,
    ahead_at_first: Duration,
    total_ns: AtomicU64,
    watchers: SuspendWatchers,
}

impl Suspension {
    /// Smaller differences are caused by the delay between two clock readings, not by a suspend.
    const MIN_SUSPEND: Duration = Duration::from_millis(1);

    fn from_now() -> Self {
        Self {
            boot_at_first: boot_time(),
            ahead_at_first: boot_ahead_of_monotonic(),
            total_ns: AtomicU64::new(0),
            watchers: SuspendWatchers::new(boot_ahead_of_monotonic),
        }
    }

    /// The present instant: what has `elapsed` on a monotonic clock, plus the suspended time.
    fn now(&self, elapsed: impl FnOnce() -> Duration) -> Timestamp {
        // The boot-time clock is read first, for the reason given at `boot_ahead_of_monotonic`.
        let boot = boot_time();
        let elapsed = elapsed();
        Timestamp::ORIGIN + (elapsed + self.total(boot, elapsed, boot_ahead_of_monotonic))
    }

    /// The total, when the boot-time clock shows `boot` and `elapsed` has passed on tokio's clock.
    /// If `elapsed` and the known total explain `boot`, `ahead` is not called: reading clocks is
    /// what takes the time here.
    fn total(
        &self,
        boot: Option<Timestamp>,
        elapsed: Duration,
        ahead: impl FnOnce() -> Duration,
    ) -> Duration {
        let known = Duration::from_nanos(self.total_ns.load(Ordering::Relaxed));
        match boot.zip(self.boot_at_first) {
            Some((boot, first)) if boot.since(first) > elapsed + known + Self::MIN_SUSPEND => {
                self.update(ahead())
            }
            Some(_) | None => known,
        }
    }

    /// Records that the boot-time clock is so far `ahead` now, and returns the new total.
    fn update(&self, ahead: Duration) -> Duration {
        let slept = ahead.saturating_sub(self.ahead_at_first);
        if slept > Self::MIN_SUSPEND {
            let slept = u64::try_from(slept.as_nanos()).unwrap_or(u64::MAX);
            self.total_ns.fetch_max(slept, Ordering::Relaxed);
        }
        Duration::from_nanos(self.total_ns.load(Ordering::Relaxed))
    }
}

/// The clock that goes on while the machine is suspended, where there is one.
#[cfg(any(target_os = "linux", target_os = "android"))]
fn boot_time() -> Option<Timestamp> {
    use rustix::time::{ClockId, clock_gettime};

    let time = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(time.tv_sec).ok()?;
    let nanos = u64::try_from(time.tv_nsec).ok()?;
    Some(Timestamp::from_nanos(seconds * 1_000_000_000 + nanos))
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
const fn boot_time() -> Option<Timestamp> {
    None
}

/// The boot-time clock is read first: a pause between the readings makes the difference too small,
/// never too large.
#[cfg(any(target_os = "linux", target_os = "android"))]
fn boot_ahead_of_monotonic() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
    let boot = read(ClockId::Boottime);
    boot.saturating_sub(read(ClockId::Monotonic))
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
fn boot_ahead_of_monotonic() -> Duration {
    Duration::ZERO
}

/// An entropy source that reads from the operating system on every call.
///
/// It panics if that fails, for example because a seccomp filter forbids `getrandom`.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsEntropy;

impl Entropy for OsEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        UnwrapErr(SysRng).fill_bytes(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The boot-time clock showed 100 s, and was 5 s ahead because of earlier suspensions.
    fn baseline() -> Suspension {
        Suspension {
            boot_at_first: Some(Timestamp::ORIGIN + SECOND * 100),
            ahead_at_first: SECOND * 5,
            total_ns: AtomicU64::new(0),
            watchers: SuspendWatchers::new(boot_ahead_of_monotonic),
        }
    }

    #[test]
    fn suspension_is_not_measured_while_the_clocks_agree() {
        let total = baseline()
            .total(Some(Timestamp::ORIGIN + SECOND * 103), SECOND * 3, || unreachable!("measured"));
        assert_eq!(total, Duration::ZERO);
    }

    #[test]
    fn suspension_is_detected_immediately_and_stays_counted() {
        let suspension = baseline();

        let total =
            suspension.total(Some(Timestamp::ORIGIN + SECOND * 113), SECOND * 3, || SECOND * 15);
        assert_eq!(total, SECOND * 10);

        let total = suspension
            .total(Some(Timestamp::ORIGIN + SECOND * 114), SECOND * 4, || unreachable!("measured"));
        assert_eq!(total, SECOND * 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_sleep_is_woken_once_before_its_end() {
        let clock = SystemClock::new();
        let mut polls = 0;
        let mut sleep = clock.sleep_until(Timestamp::ORIGIN + SECOND * 600);

        poll_fn(|context| {
            polls += 1;
            sleep.as_mut().poll(context)
        })
        .await;
        // The initial poll, one early wakeup, and the deadline.
        assert_eq!(polls, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn sleep_ends_soon_after_a_suspension_past_its_deadline() {
        static SUSPENDED_SECS: AtomicU64 = AtomicU64::new(0);
        let suspended = || Duration::from_secs(SUSPENDED_SECS.load(Ordering::SeqCst));
        let started = tokio::time::Instant::now();
        let watchers = SuspendWatchers::new(suspended);
        let remaining = || (SECOND * 600).saturating_sub(started.elapsed() + suspended());

        let suspending = async {
            tokio::time::sleep(SECOND * 10).await;
            SUSPENDED_SECS.store(590, Ordering::SeqCst);
        };
        tokio::join!(sleep(remaining, &watchers, Handle::current, tokio_sleep), suspending);
        assert!(started.elapsed() < SECOND * 12, "{:?}", started.elapsed());
    }

    #[test]
    fn paused_tokio_clock_does_not_count_as_suspension() {
        let total =
            baseline().total(Some(Timestamp::ORIGIN + SECOND * 113), Duration::ZERO, || SECOND * 5);
        assert_eq!(total, Duration::ZERO);
    }
}
