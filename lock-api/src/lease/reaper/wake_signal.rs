//! The signal that wakes the reaper's task. It also serves as the waker of releases that the task
//! has not polled yet.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Wake,
};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct WakeSignal {
    notify: Notify,
    notifications: AtomicU64,
}

impl WakeSignal {
    pub(super) fn notify(&self) {
        self.notifications.fetch_add(1, Ordering::SeqCst);
        self.notify.notify_one();
    }

    /// Returns the number of signals so far.
    pub(super) fn notifications(&self) -> u64 {
        self.notifications.load(Ordering::SeqCst)
    }

    /// Waits for a signal, or completes immediately if one has arrived since the last wait.
    pub(super) fn notified(&self) -> impl Future<Output = ()> + '_ {
        self.notify.notified()
    }
}

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.notify();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.notify();
    }
}
