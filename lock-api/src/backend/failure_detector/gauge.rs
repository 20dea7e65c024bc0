//! A counter that a task can await until it is above zero.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use tokio::sync::Notify;

/// Counts the responses that are in some state.
#[derive(Debug, Default)]
pub(super) struct Gauge {
    count: AtomicUsize,
    rise: Notify,
}

impl Gauge {
    /// Counts one more, until the returned value is dropped.
    pub(super) fn raise(&self) -> Raised<'_> {
        self.count.fetch_add(1, SeqCst);
        self.rise.notify_waiters();
        Raised(self)
    }

    /// Waits until it counts any.
    pub(super) async fn raised(&self) {
        loop {
            let rise = self.rise.notified();
            if self.count.load(SeqCst) > 0 {
                return;
            }
            rise.await;
        }
    }
}

pub(super) struct Raised<'a>(&'a Gauge);

impl Drop for Raised<'_> {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, SeqCst);
    }
}
