//! A counter that a task can await until it is above zero.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use tokio::sync::Notify;

/// Counts the pending responses that are in a given state, such as overdue.
#[derive(Debug, Default)]
pub(super) struct Gauge {
    count: AtomicUsize,
    rise: Notify,
}

impl Gauge {
    /// Increments the count until the returned guard is dropped.
    pub(super) fn raise(&self) -> Raised<'_> {
        self.count.fetch_add(1, SeqCst);
        self.rise.notify_waiters();
        Raised(self)
    }

    /// Waits until the count is above zero.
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
