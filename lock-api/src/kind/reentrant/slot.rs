//! The keys of a scope: which are held, and which are being taken.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use tokio::sync::{self, OwnedMutexGuard};

use super::hold::Hold;
use crate::{LockBackend, LockKey};

/// The keys of a scope that somebody uses: held, or being taken.
pub(super) struct Slots<B: LockBackend + ?Sized>(Mutex<BTreeMap<LockKey, InUse<B>>>);

struct InUse<B: LockBackend + ?Sized> {
    refs: usize,
    slot: Arc<Slot<B>>,
}

/// A key of a scope.
struct Slot<B: LockBackend + ?Sized> {
    /// Locked while a task of the scope takes the key, so that two such tasks don't wait for each other at the backend.
    lock: Arc<sync::Mutex<()>>,
    occupant: Mutex<Occupant<B>>,
}

/// The guard of a slot's lock. While this lives, no other task of the scope takes the key.
pub(super) type SlotLock = OwnedMutexGuard<()>;

/// The lease that the scope has on a key, as long as its guards live.
pub(super) enum Occupant<B: LockBackend + ?Sized> {
    Nobody,
    /// A lease that can be joined.
    One(Weak<Hold<B>>),
    /// A lease on several keys, which can't be joined.
    OneOfSeveral(Weak<Vec<SlotRef<B>>>),
}

/// A use of a slot, by a lease or by a task that takes the key. Dropping the last one removes the slot.
pub(super) struct SlotRef<B: LockBackend + ?Sized> {
    slots: Arc<Slots<B>>,
    pub(super) key: LockKey,
    slot: Arc<Slot<B>>,
}

impl<B: LockBackend + ?Sized> Slots<B> {
    pub(super) fn slot(self: &Arc<Self>, key: &LockKey) -> SlotRef<B> {
        let mut slots = self.slots();
        let in_use = slots.entry(key.clone()).or_default();
        in_use.refs += 1;
        SlotRef { slots: Arc::clone(self), key: key.clone(), slot: Arc::clone(&in_use.slot) }
    }

    /// Whether a guard on this key is left.
    pub(super) fn holds(&self, key: &str) -> bool {
        let slots = self.slots();
        let slot = slots.iter().find(|(held, _)| held.as_str() == key);
        slot.is_some_and(|(_, in_use)| lock(&in_use.slot.occupant).is_there())
    }

    pub(super) fn keys(&self) -> Vec<LockKey> {
        self.slots().keys().cloned().collect()
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<LockKey, InUse<B>>> {
        lock(&self.0)
    }
}

impl<B: LockBackend + ?Sized> SlotRef<B> {
    /// Waits until no other task of the scope is taking the key.
    pub(super) async fn lock(&self) -> SlotLock {
        Arc::clone(&self.slot.lock).lock_owned().await
    }

    /// As [`lock`](Self::lock) without waiting; `None` if another task is taking the key.
    pub(super) fn try_lock(&self) -> Option<SlotLock> {
        Arc::clone(&self.slot.lock).try_lock_owned().ok()
    }

    /// The lease to join, if there is one; `Err` if there is one that can't be joined.
    pub(super) fn hold(&self) -> Result<Option<Arc<Hold<B>>>, ()> {
        match &*lock(&self.slot.occupant) {
            Occupant::One(hold) => Ok(hold.upgrade()),
            there if there.is_there() => Err(()),
            Occupant::Nobody | Occupant::OneOfSeveral(_) => Ok(None),
        }
    }

    pub(super) fn is_taken(&self) -> bool {
        lock(&self.slot.occupant).is_there()
    }

    pub(super) fn occupy(&self, by: Occupant<B>) {
        *lock(&self.slot.occupant) = by;
    }
}

impl<B: LockBackend + ?Sized> Occupant<B> {
    fn is_there(&self) -> bool {
        match self {
            Self::Nobody => false,
            Self::One(hold) => hold.strong_count() > 0,
            Self::OneOfSeveral(refs) => refs.strong_count() > 0,
        }
    }
}

impl<B: LockBackend + ?Sized> Drop for SlotRef<B> {
    fn drop(&mut self) {
        let mut slots = self.slots.slots();
        if let Some(in_use) = slots.get_mut(&self.key) {
            in_use.refs -= 1;
            if in_use.refs == 0 {
                slots.remove(&self.key);
            }
        }
    }
}

impl<B: LockBackend + ?Sized> Default for Slots<B> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<B: LockBackend + ?Sized> Default for InUse<B> {
    fn default() -> Self {
        let slot = Slot { lock: Arc::default(), occupant: Mutex::new(Occupant::Nobody) };
        Self { refs: 0, slot: Arc::new(slot) }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
