//! Wakes long sleeps after a system suspend.
//!
//! Tokio's timers stop during a suspend, but leases keep expiring. One task checks for a suspend
//! every second, so that individual sleeps do not have to.
#![expect(clippy::disallowed_methods, reason = "the real clocks are built on this")]

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    runtime::{Handle, Id},
    sync::Notify,
};

use crate::mutex::Mutex;

/// How often to check for a suspend. This bounds how late a sleep completes after a resume.
pub(super) const SUSPEND_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Smaller differences are caused by the delay between two clock readings, not by a suspend.
const MIN_SUSPEND: Duration = Duration::from_millis(1);

/// The tasks that detect a system suspend, one for each executor with pending sleeps.
#[derive(Debug)]
pub(super) struct SuspendWatchers {
    all: Mutex<Vec<(Id, Weak<Notify>)>>,
    /// Reads for how long the machine has been suspended.
    suspended: fn() -> Duration,
}

impl SuspendWatchers {
    pub(super) fn new(suspended: fn() -> Duration) -> Self {
        Self { all: Mutex::default(), suspended }
    }

    /// Returns a signal that is notified after each future suspend. The executor's watcher stops
    /// when the last clone of the signal is dropped.
    pub(super) fn on(&self, executor: &Handle) -> Arc<Notify> {
        let mut all = self.all.lock();
        all.retain(|(_, resumed)| resumed.strong_count() > 0);

        let known = all.iter().find(|(id, _)| *id == executor.id());
        known.and_then(|(_, resumed)| resumed.upgrade()).unwrap_or_else(|| {
            let resumed = Arc::<Notify>::default();
            all.push((executor.id(), Arc::downgrade(&resumed)));
            executor.spawn(watch(Arc::downgrade(&resumed), self.suspended, (self.suspended)()));
            resumed
        })
    }
}

/// Notifies `resumed` whenever the suspended time has grown beyond what is `known`.
async fn watch(resumed: Weak<Notify>, suspended: fn() -> Duration, mut known: Duration) {
    loop {
        tokio::time::sleep(SUSPEND_CHECK_INTERVAL).await;
        let Some(resumed) = resumed.upgrade() else { return };

        let total = suspended();
        if total > known + MIN_SUSPEND {
            known = total;
            resumed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn sleepers_share_one_task_and_are_woken_only_by_a_suspension() {
        static SUSPENDED_SECS: AtomicU64 = AtomicU64::new(7);
        let watchers = SuspendWatchers::new(|| Duration::from_secs(SUSPENDED_SECS.load(SeqCst)));
        let handle = Handle::current();
        let one_check = SUSPEND_CHECK_INTERVAL * 3 / 2;

        let sleepers = [(); 3].map(|()| watchers.on(&handle));
        assert_eq!(handle.metrics().num_alive_tasks(), 1);
        assert!(timeout(one_check * 100, sleepers[2].notified()).await.is_err());

        SUSPENDED_SECS.fetch_add(1, SeqCst);
        assert!(timeout(one_check, sleepers[2].notified()).await.is_ok());

        drop(sleepers);
        sleep(one_check).await;
        assert_eq!(handle.metrics().num_alive_tasks(), 0);
    }
}
