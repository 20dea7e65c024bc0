//! The releases that no caller waits for, so that the next request for their key can.
//!
//! A connection keeps the order of its operations. But a release that must wait for a new
//! connection, or is sent again, falls behind what its caller does next. And a listing has a
//! connection of its own.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
};

use leasehold::LockKey;
use tokio::{sync::watch, task::unconstrained};

/// Each with its key, and a number that grows.
type Keys = BTreeSet<(LockKey, u64)>;

/// The releases of dropped guards and acquires that have no answer yet.
#[derive(Debug, Default)]
pub(crate) struct Dropped {
    keys: watch::Sender<Keys>,
    /// How many `keys` there are. Mostly none, and then a request takes no lock.
    count: AtomicUsize,
    next: AtomicU64,
}

/// One of them, until this is dropped.
pub(super) struct Unanswered<'a> {
    dropped: &'a Dropped,
    entry: (LockKey, u64),
}

/// The keys that a request is about.
#[derive(Clone, Copy)]
pub(super) enum About<'a> {
    These(&'a [LockKey]),
    Any,
}

/// Those on its keys that began before a request.
pub(super) struct Earlier<'a> {
    dropped: &'a Dropped,
    keys: About<'a>,
    below: u64,
}

impl Dropped {
    pub(super) fn add(&self, key: &LockKey) -> Unanswered<'_> {
        let entry = (key.clone(), self.next.fetch_add(1, Ordering::Relaxed));
        self.change(|keys| keys.insert(entry.clone()));
        Unanswered { dropped: self, entry }
    }

    /// `None` if there is none on these keys.
    pub(super) fn on<'a>(&'a self, keys: About<'a>) -> Option<Earlier<'a>> {
        if self.count.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let earlier = Earlier { dropped: self, keys, below: self.next.load(Ordering::Relaxed) };
        earlier.are_among(&self.keys.borrow()).then_some(earlier)
    }

    fn change(&self, change: impl FnOnce(&mut Keys) -> bool) {
        self.keys.send_if_modified(|keys| {
            let is_changed = change(keys);
            self.count.store(keys.len(), Ordering::Relaxed);
            is_changed && self.keys.receiver_count() > 0
        });
    }
}

impl Earlier<'_> {
    fn are_among(&self, all: &Keys) -> bool {
        let on = |key: &LockKey| all.range((key.clone(), 0)..(key.clone(), self.below)).next();
        match self.keys {
            About::These(keys) => keys.iter().any(|key| on(key).is_some()),
            About::Any => all.iter().any(|(_, number)| *number < self.below),
        }
    }

    /// Waits until all are answered, or have failed.
    pub(super) async fn ended(self) {
        let mut keys = self.dropped.keys.subscribe();
        // Under a `block_on` within a task, tokio's budget is never refilled.
        drop(unconstrained(keys.wait_for(|all| !self.are_among(all))).await);
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        self.dropped.change(|keys| keys.remove(&self.entry));
    }
}
