//! Wakes the reaper's task, also for a release that the task has not seen yet.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Wake,
};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct Bell {
    notify: Notify,
    rings: AtomicU64,
}

impl Bell {
    pub(super) fn ring(&self) {
        self.rings.fetch_add(1, Ordering::SeqCst);
        self.notify.notify_one();
    }

    /// How often it has rung.
    pub(super) fn rings(&self) -> u64 {
        self.rings.load(Ordering::SeqCst)
    }

    /// Ready if it has rung since this was last ready.
    pub(super) fn rung(&self) -> impl Future<Output = ()> + '_ {
        self.notify.notified()
    }
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.ring();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.ring();
    }
}
