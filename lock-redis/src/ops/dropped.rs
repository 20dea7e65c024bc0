//! The releases that no caller waits for, so that the next request for their key can.
//!
//! A connection keeps the order of its operations. But a release that must wait for a new
//! connection, or is sent again, falls behind what its caller does next. And a listing has a
//! connection of its own.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
};

use foldhash::fast::RandomState;
use leasehold::LockKey;
use smallvec::SmallVec;

use crate::watch;

/// For each key the numbers of its releases, which grow.
type Keys = HashMap<LockKey, SmallVec<[u64; 2]>, RandomState>;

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
    key: &'a LockKey,
    number: u64,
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
    pub(super) fn add<'a>(&'a self, key: &'a LockKey) -> Unanswered<'a> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.change(|keys| keys.entry(key.clone()).or_default().push(number));
        Unanswered { dropped: self, key, number }
    }

    /// `None` if there is none on these keys.
    pub(super) fn on<'a>(&'a self, keys: About<'a>) -> Option<Earlier<'a>> {
        if self.count.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let earlier = Earlier { dropped: self, keys, below: self.next.load(Ordering::Relaxed) };
        earlier.are_among(&self.keys.borrow()).then_some(earlier)
    }

    fn change(&self, change: impl FnOnce(&mut Keys)) {
        self.keys.send_if_modified(|keys| {
            change(keys);
            self.count.store(keys.len(), Ordering::Relaxed);
            self.keys.receiver_count() > 0
        });
    }
}

impl Earlier<'_> {
    fn are_among(&self, all: &Keys) -> bool {
        let is_earlier = |number: &u64| *number < self.below;
        match self.keys {
            About::These(keys) => {
                keys.iter().filter_map(|key| all.get(key)).flatten().any(is_earlier)
            }
            About::Any => all.values().flatten().any(is_earlier),
        }
    }

    /// Waits until all are answered, or have failed.
    pub(super) async fn ended(self) {
        let mut keys = self.dropped.keys.subscribe();
        let _the_sender_is_borrowed = keys.wait_for(|all| !self.are_among(all)).await;
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        self.dropped.change(|keys| {
            if let Some((key, mut numbers)) = keys.remove_entry(self.key) {
                numbers.retain(|number| *number != self.number);
                keys.extend((!numbers.is_empty()).then_some((key, numbers)));
            }
        });
    }
}
