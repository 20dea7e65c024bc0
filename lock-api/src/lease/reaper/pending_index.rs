//! An index of in-flight background releases by key, so that later requests can wait for them.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use foldhash::fast::RandomState;
use smallvec::SmallVec;
use tokio::sync::Notify;

use crate::{LockKey, mutex::Mutex, request::KeyList};

/// The keys that an operation is about.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Keys<'a> {
    These(&'a [LockKey]),
    WithPrefix(&'a str),
}

impl Keys<'_> {
    pub(super) fn include(self, key: &LockKey) -> bool {
        match self {
            Self::These(these) => these.contains(key),
            Self::WithPrefix(prefix) => key.as_str().starts_with(prefix),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct PendingIndex {
    releases: Mutex<Releases>,
    /// How many keys have such releases. Mostly none, and then a request takes no lock.
    count: AtomicUsize,
    ended: Notify,
}

#[derive(Debug, Default)]
struct Releases {
    /// For each key the numbers of its releases, which grow.
    by_key: HashMap<LockKey, SmallVec<u64, 2>, RandomState>,
    next: u64,
}

/// Counts one release as pending, until this is dropped.
#[derive(Debug)]
pub(crate) struct Entry {
    index: Arc<PendingIndex>,
    keys: KeyList,
    number: u64,
}

/// The pending releases that are older than a request, and on its keys.
pub(crate) struct Earlier<'a> {
    index: &'a PendingIndex,
    keys: Keys<'a>,
    below: u64,
}

impl PendingIndex {
    pub(crate) fn add(self: &Arc<Self>, keys: &KeyList) -> Entry {
        let Releases { by_key, next } = &mut *self.releases.lock();
        let number = *next;
        *next += 1;

        keys.iter().for_each(|key| by_key.entry(key.clone()).or_default().push(number));
        self.count.store(by_key.len(), Ordering::Relaxed);
        Entry { index: Arc::clone(self), keys: keys.clone(), number }
    }

    /// The releases on these keys that have no response now; `None` if there are none.
    pub(crate) fn on<'a>(&'a self, keys: Keys<'a>) -> Option<Earlier<'a>> {
        if self.count.load(Ordering::Relaxed) == 0 {
            return None;
        }

        let releases = self.releases.lock();
        let earlier = Earlier { index: self, keys, below: releases.next };
        earlier.are_among(&releases).then_some(earlier)
    }
}

impl Earlier<'_> {
    fn are_among(&self, Releases { by_key, .. }: &Releases) -> bool {
        let is_earlier = |numbers: &[u64]| numbers.first().is_some_and(|first| *first < self.below);
        match self.keys {
            Keys::These(keys) => {
                keys.iter().filter_map(|key| by_key.get(key)).any(|numbers| is_earlier(numbers))
            }
            Keys::WithPrefix(_) => {
                by_key.iter().any(|(key, numbers)| self.keys.include(key) && is_earlier(numbers))
            }
        }
    }

    /// Waits until all have completed or been abandoned.
    pub(crate) async fn ended(self) {
        loop {
            let one_ended = self.index.ended.notified();
            if !self.are_among(&self.index.releases.lock()) {
                return;
            }
            one_ended.await;
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut releases = self.index.releases.lock();
        for key in &self.keys {
            if let Some((key, mut numbers)) = releases.by_key.remove_entry(key) {
                if let Ok(at) = numbers.binary_search(&self.number) {
                    numbers.remove(at);
                }
                if !numbers.is_empty() {
                    releases.by_key.insert(key, numbers);
                }
            }
        }
        self.index.count.store(releases.by_key.len(), Ordering::Relaxed);
        drop(releases);

        self.index.ended.notify_waiters();
    }
}
