//! Counts the releases that are pending outside the reaper's queue, and those that were never
//! confirmed.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use tokio::sync::Notify;

/// What a shutdown waits for and reports, besides the queue.
#[derive(Debug, Default)]
pub(super) struct Count {
    /// Releases that a guard sends itself, or that are about to be handed to the reaper.
    outside_queue: AtomicUsize,
    unconfirmed: AtomicU64,
    ended: Notify,
}

/// A release that a guard sends itself, or that is about to be handed to the reaper. It counts as
/// pending until this value is dropped.
#[must_use]
pub(crate) struct CountedRelease<'a>(&'a Count);

impl Count {
    pub(super) fn count_as_pending(&self) -> CountedRelease<'_> {
        self.outside_queue.fetch_add(1, Ordering::SeqCst);
        CountedRelease(self)
    }

    pub(super) fn outside_queue(&self) -> usize {
        self.outside_queue.load(Ordering::SeqCst)
    }

    /// Counts a release that ended without a response.
    pub(super) fn note_unconfirmed(&self) {
        self.unconfirmed.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn unconfirmed(&self) -> u64 {
        self.unconfirmed.load(Ordering::SeqCst)
    }

    /// Wakes those who wait for [`next_end`](Self::next_end).
    pub(super) fn one_ended(&self) {
        self.ended.notify_waiters();
    }

    /// Ready when a release ends after this call.
    pub(super) fn next_end(&self) -> impl Future<Output = ()> + '_ {
        self.ended.notified()
    }
}

impl CountedRelease<'_> {
    /// Counts this release as one that ended without a response.
    pub(crate) fn note_unconfirmed(self) {
        self.0.note_unconfirmed();
    }
}

impl Drop for CountedRelease<'_> {
    fn drop(&mut self) {
        if self.0.outside_queue.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.one_ended();
        }
    }
}
