//! The clock for unit tests: tokio's paused time, with a fixed start date.
#![expect(clippy::disallowed_methods, reason = "this is a clock")]

use std::{
    future::ready,
    time::{Duration, SystemTime},
};

use leasehold::{Clock, Sleep, Timestamp};
use tokio::{runtime::Handle, time::Instant};

/// 2026-01-01 00:00 UTC, as a time since 1970. It is a whole number of weeks, so the period of a
/// weekly job begins then too.
pub(crate) const DEFAULT_START: Duration = Duration::from_secs(1_767_225_600);

/// Unlike the system's clock, it does not check every second whether the machine was suspended.
/// So a long sleep is one timer.
#[derive(Debug)]
pub(crate) struct PausedClock {
    /// Entered for each use, because tokio shows real time to the threads outside of it.
    executor: Handle,
    origin: Instant,
    /// The time of day at the origin.
    start: SystemTime,
}

impl PausedClock {
    /// `None` unless this thread is on a tokio runtime whose time is paused.
    pub(crate) fn starting_at(start: SystemTime) -> Option<Self> {
        let executor = Handle::try_current().ok()?;
        is_paused().then(|| Self { executor, origin: Instant::now(), start })
    }
}

/// Whether tokio's time stands still during one tick of real time. Tokio has no call that says so.
fn is_paused() -> bool {
    let before = Instant::now();

    let real = std::time::Instant::now();
    while real.elapsed().is_zero() {
        std::hint::spin_loop();
    }

    Instant::now() == before
}

impl Clock for PausedClock {
    fn now(&self) -> Timestamp {
        let _entered = self.executor.enter();
        Timestamp::ORIGIN + self.origin.elapsed()
    }

    fn sleep_until(&self, deadline: Timestamp) -> Sleep {
        let _entered = self.executor.enter();
        let left = deadline.since(Timestamp::ORIGIN + self.origin.elapsed());
        if left.is_zero() { Box::pin(ready(())) } else { Box::pin(tokio::time::sleep(left)) }
    }

    fn can_sleep(&self) -> bool {
        Handle::try_current().is_ok()
    }

    fn system_time(&self) -> SystemTime {
        self.start + self.now().since(Timestamp::ORIGIN)
    }
}
