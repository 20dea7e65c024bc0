//! Has one script per second verify that a connection's server is still in the known epoch.
//!
//! The check needs no call of its own. A script that grants locks takes an argument for the
//! quarantine, and a marker in that argument asks for the check.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use leasehold::Timestamp;

/// How often a script checks that the server is still in the epoch that this connection knows. A
/// connection always leads to the same process, so only a demotion and a promotion within this
/// interval could go unnoticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// When the next check of a connection is due, on the local clock.
pub(super) struct EpochCheck {
    due_nanos: AtomicU64,
}

impl EpochCheck {
    pub(super) fn new(now: Timestamp) -> Self {
        Self { due_nanos: AtomicU64::new((now + CHECK_INTERVAL).as_nanos()) }
    }

    pub(super) fn make_due(&self) {
        self.due_nanos.store(Timestamp::ORIGIN.as_nanos(), Relaxed);
    }

    /// If a check is due, schedules the next one and returns true.
    pub(super) fn claim_if_due(&self, now: Timestamp) -> bool {
        let next_due = (now + CHECK_INTERVAL).as_nanos();
        let advance_if_due = |due| (due <= now.as_nanos()).then_some(next_due);
        self.due_nanos.try_update(Relaxed, Relaxed, advance_if_due).is_ok()
    }
}
