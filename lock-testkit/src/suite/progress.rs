//! Reports the progress of a long check on stderr.

use std::{
    convert::Infallible,
    io::{self, Write as _},
    pin::pin,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use futures::future::{Either, select};
use leasehold::{__internal::Mutex, Clock as _, Timestamp, runtime::SystemClock};

/// The minimum time between two lines. The interval grows as the check goes on.
const INTERVAL: Duration = Duration::from_secs(20);

/// Writes a line to stderr. Unlike `eprintln!`, this bypasses the test runner's output capture.
pub(crate) fn print_uncaptured(line: &str) {
    let _may_be_closed = io::stderr().write_all(format!("{line}\n").as_bytes());
}

/// Counts the completed items of a check.
pub(crate) struct Progress {
    total: u64,
    unit: &'static str,
    done: AtomicUsize,
    /// Starts at zero when the check begins.
    clock: SystemClock,
    next_line_at: Mutex<Timestamp>,
}

impl Progress {
    /// Starts counting towards `total`. The `unit` is a plural, such as "programs".
    pub(crate) fn new(total: u64, unit: &'static str) -> Self {
        let clock = SystemClock::new();
        let next_line_at = Mutex::new(Timestamp::ORIGIN + INTERVAL);
        Self { total, unit, done: AtomicUsize::new(0), clock, next_line_at }
    }

    pub(crate) fn add(&self, done: usize) {
        self.done.fetch_add(done, Ordering::Relaxed);
    }

    /// Awaits `work`, and prints a line whenever one is due.
    pub(crate) async fn show_during<T>(&self, work: impl Future<Output = T> + Send) -> T {
        if !self.clock.can_sleep() {
            return work.await;
        }

        match select(pin!(work), pin!(self.show(print_uncaptured))).await {
            Either::Left((output, _)) => output,
            Either::Right((never, _)) => match never {},
        }
    }

    async fn show(&self, mut write: impl FnMut(&str) + Send) -> Infallible {
        loop {
            let due = *self.next_line_at.lock();
            self.clock.sleep_until(due).await;

            let now = self.clock.now();
            let done = self.done.load(Ordering::Relaxed);
            let elapsed = now.since(Timestamp::ORIGIN);
            let Self { total, unit, .. } = self;
            write(&format!("checked {done} of {total} {unit} in {} s", elapsed.as_secs()));

            *self.next_line_at.lock() = now + INTERVAL.max(elapsed / 4);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn progress_is_reported_at_each_interval() {
        let progress = Progress::new(200, "programs");
        let mut lines = Vec::new();
        let work = async {
            progress.clock.sleep_until(Timestamp::ORIGIN + INTERVAL * 3 / 2).await;
            progress.add(24);
            progress.clock.sleep_until(Timestamp::ORIGIN + INTERVAL * 5 / 2).await;
        };

        select(pin!(work), pin!(progress.show(|line| lines.push(line.to_owned())))).await;

        let expected = ["checked 0 of 200 programs in 20 s", "checked 24 of 200 programs in 40 s"];
        assert_eq!(lines, expected);
    }
}
