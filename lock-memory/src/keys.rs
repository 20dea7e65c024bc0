//! The concurrent map of all keys, and the eviction of unused ones.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, BinaryHeap},
    ops::Bound,
    sync::{
        Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
        atomic::{AtomicU64, Ordering},
    },
};

use dashmap::DashMap;
use foldhash::fast::RandomState;
use leasehold::{Clock, LockKey, Timestamp};

use crate::{
    state::{Retention, State},
    waiters::{Waiters, Wakers},
};

/// One key of the backend: its state, and the tasks that wait for it.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) state: State,
    pub(crate) waiters: Waiters,
}

/// Every key that is held, waited for, or not yet safe to forget.
///
/// An operation on one key locks the key's shard of the map. An operation on several keys blocks
/// all other operations until it is done.
#[derive(Debug)]
pub(crate) struct Keys {
    /// The entries are boxed, so that the map's table is small and cheap to grow.
    map: DashMap<LockKey, Box<Entry>, RandomState>,
    /// Read-locked by whatever uses the map. Write-locked by [`with_all`](Self::with_all) while it
    /// has keys out of the map, and while `sorted` is built.
    multi_key: RwLock<()>,
    /// The keys of the map in order. Most backends never list their keys, so this is built for the
    /// first listing. A key is added and removed while its shard is locked, so no held key is
    /// missing.
    sorted: OnceLock<Mutex<BTreeSet<LockKey>>>,
    /// Each key of the map once, with the instant at which to check whether it can be forgotten.
    /// The earliest comes first.
    eviction_checks: Mutex<BinaryHeap<Reverse<(Timestamp, LockKey)>>>,
    retention: Retention,
    next_waiter: AtomicU64,
}

/// How many keys are checked for eviction when one is added. It is more than one so that the map
/// can shrink.
const EVICTION_CHECKS_PER_NEW_KEY: usize = 2;

impl Keys {
    pub(crate) fn new(retention: Retention) -> Self {
        Self {
            map: DashMap::default(),
            multi_key: RwLock::default(),
            sorted: OnceLock::new(),
            eviction_checks: Mutex::default(),
            retention,
            next_waiter: AtomicU64::new(0),
        }
    }

    /// A copy of all keys without their waiters.
    pub(crate) fn copy(&self) -> Self {
        let _reading = self.read_lock();
        let keys = self.map.iter().map(|pair| {
            let state = pair.value().state.without_waiters();
            (pair.key().clone(), Box::new(Entry { state, waiters: Waiters::default() }))
        });
        Self {
            map: keys.collect(),
            multi_key: RwLock::default(),
            sorted: OnceLock::new(),
            eviction_checks: Mutex::new(locked(&self.eviction_checks).clone()),
            retention: self.retention,
            next_waiter: AtomicU64::new(0),
        }
    }

    /// A number that no other waiting task has.
    pub(crate) fn waiter_number(&self) -> u64 {
        self.next_waiter.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn len(&self) -> usize {
        let _reading = self.read_lock();
        self.map.len()
    }

    /// The first key in sorted order from this bound on.
    pub(crate) fn first_from(&self, start: Bound<&str>) -> Option<LockKey> {
        let sorted = self.sorted.get().unwrap_or_else(|| {
            let _writing = self.write_lock();
            let keys = self.map.iter().map(|entry| entry.key().clone());
            self.sorted.get_or_init(|| Mutex::new(keys.collect()))
        });
        locked(sorted).range::<str, _>((start, Bound::Unbounded)).next().cloned()
    }

    /// Calls `act` with the key's entry, which is made if it is missing. The clock is read while
    /// the entry is locked, so that time never goes back for a key. The wakers that `act` returns
    /// are called after the entry is unlocked.
    pub(crate) fn with<T>(
        &self,
        clock: &dyn Clock,
        key: &LockKey,
        act: impl FnOnce(&mut Entry, Timestamp) -> (T, Wakers),
    ) -> T {
        let reading = self.read_lock();
        let mut is_new = false;
        let mut entry = if let Some(entry) = self.map.get_mut(key) {
            entry
        } else {
            self.map.entry(key.clone()).or_insert_with(|| {
                is_new = true;
                self.new_entry(key)
            })
        };

        let now = clock.now();
        let (outcome, wakers) = act(&mut entry, now);
        drop(entry);
        drop(reading);

        wakers.wake();
        if is_new {
            self.evict_unused(now, key);
        }
        outcome
    }

    /// As [`with`](Self::with), but does nothing if the key has no entry.
    pub(crate) fn with_existing<T>(
        &self,
        clock: &dyn Clock,
        key: &LockKey,
        act: impl FnOnce(&mut Entry, Timestamp) -> (T, Wakers),
    ) -> Option<T> {
        let reading = self.read_lock();
        let mut entry = self.map.get_mut(key)?;
        let (outcome, wakers) = act(&mut entry, clock.now());
        drop(entry);
        drop(reading);

        wakers.wake();
        Some(outcome)
    }

    /// Calls `act` with the states of all these keys, at one instant. `keys` is sorted and has no
    /// duplicates.
    pub(crate) fn with_all<T>(
        &self,
        clock: &dyn Clock,
        keys: &[LockKey],
        act: impl FnOnce(&mut [&mut State], Timestamp) -> T,
    ) -> T {
        let writing = self.write_lock();

        // The map can't lend two entries of one shard at once, so all are taken out. No other
        // operation uses the map until they are back.
        let mut new = Vec::new();
        let taken = keys.iter().map(|key| {
            self.map.remove(key).unwrap_or_else(|| {
                new.push(key);
                (key.clone(), self.new_entry(key))
            })
        });
        let mut entries: Vec<_> = taken.collect();

        let mut states: Vec<_> = entries.iter_mut().map(|(_, entry)| &mut entry.state).collect();
        let now = clock.now();
        let outcome = act(&mut states, now);

        for (key, entry) in entries {
            self.map.insert(key, entry);
        }
        drop(writing);

        for key in new {
            self.evict_unused(now, key);
        }
        outcome
    }

    /// Keeps [`with_all`](Self::with_all) from taking keys out of the map.
    fn read_lock(&self) -> RwLockReadGuard<'_, ()> {
        self.multi_key.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps all other operations from using the map.
    fn write_lock(&self) -> RwLockWriteGuard<'_, ()> {
        self.multi_key.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the entry for a key that is being added to the map.
    fn new_entry(&self, key: &LockKey) -> Box<Entry> {
        if let Some(sorted) = self.sorted.get() {
            locked(sorted).insert(key.clone());
        }
        Box::new(Entry { state: State::new(self.retention), waiters: Waiters::default() })
    }

    /// Schedules the first check of a new key. Then checks some keys that are due, and forgets
    /// those that nothing needs.
    fn evict_unused(&self, now: Timestamp, new: &LockKey) {
        let mut eviction_checks = locked(&self.eviction_checks);
        let mut due = Vec::new();
        while due.len() < EVICTION_CHECKS_PER_NEW_KEY
            && let Some(Reverse((at, _))) = eviction_checks.peek()
            && *at <= now
        {
            due.extend(eviction_checks.pop().map(|Reverse((_at, key))| key));
        }

        eviction_checks.push(Reverse((now + self.retention.time, new.clone())));
        drop(eviction_checks);

        if due.is_empty() {
            return;
        }
        let again: Vec<_> = due
            .into_iter()
            .filter_map(|key| Some(Reverse((self.forget(now, &key)?, key))))
            .collect();
        locked(&self.eviction_checks).extend(again);
    }

    /// Forgets the key if nothing needs it. Else returns when to check again.
    fn forget(&self, now: Timestamp, key: &LockKey) -> Option<Timestamp> {
        let reading = self.read_lock();
        let mut again = None;
        let forgotten = self.map.remove_if(key, |_, entry| {
            if !entry.state.is_forgettable(now) {
                again = Some(entry.state.forgettable_at().max(now + self.retention.time));
            } else if let Some(sorted) = self.sorted.get() {
                locked(sorted).remove(key);
            }
            again.is_none()
        });
        drop(reading);

        // The entry may own the waker of a task that was not polled for a long time. Dropping the
        // waker may drop the task, which locks the map.
        drop(forgotten);
        again
    }
}

/// Locks the mutex even if it is poisoned: a panic leaves the collection usable.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
