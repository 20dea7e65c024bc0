//! The keys of a scope: which are held, and which are being taken.

use std::{
    collections::BTreeMap,
    sync::{Arc, MutexGuard, Weak},
};

use tokio::{
    sync::{self, OwnedMutexGuard},
    task::unconstrained,
};

use super::hold::Hold;
use crate::{LockKey, mutex::Mutex};

/// The keys of a scope that somebody uses: held, or being taken.
#[derive(Default)]
pub(super) struct Slots(Mutex<BTreeMap<LockKey, InUse>>);

struct InUse {
    refs: usize,
    slot: Arc<Slot>,
}

/// A key of a scope.
struct Slot {
    /// Locked while a task of the scope takes the key, so that two such tasks don't wait for each
    /// other at the backend.
    lock: Arc<sync::Mutex<()>>,
    occupant: Mutex<Occupant>,
}

/// The guard of a slot's lock. While this lives, no other task of the scope takes the key.
pub(super) type SlotLock = OwnedMutexGuard<()>;

/// The lease that the scope has on a key, as long as its guards live.
pub(super) enum Occupant {
    Nobody,
    /// A lease that can be joined.
    SingleKey(Weak<Hold>),
    /// A lease on several keys, which can't be joined.
    MultiKey(Weak<Vec<SlotRef>>),
}

/// A use of a slot, by a lease or by a task that takes the key. Dropping the last one removes the
/// slot.
pub(super) struct SlotRef {
    slots: Arc<Slots>,
    pub(super) key: LockKey,
    slot: Arc<Slot>,
}

impl Slots {
    pub(super) fn slot(self: &Arc<Self>, key: &LockKey) -> SlotRef {
        let mut slots = self.slots();
        let in_use = slots.entry(key.clone()).or_default();
        in_use.refs += 1;
        SlotRef { slots: Arc::clone(self), key: key.clone(), slot: Arc::clone(&in_use.slot) }
    }

    /// Whether a guard on this key is left.
    pub(super) fn holds(&self, key: &str) -> bool {
        self.slots().get(key).is_some_and(|in_use| in_use.slot.occupant.lock().is_alive())
    }

    pub(super) fn keys(&self) -> Vec<LockKey> {
        self.slots().keys().cloned().collect()
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<LockKey, InUse>> {
        self.0.lock()
    }
}

impl SlotRef {
    /// Waits until no other task of the scope is taking the key.
    pub(super) fn lock(&self) -> impl Future<Output = SlotLock> + use<> {
        // Under a `block_on` within a task, tokio's budget is never refilled.
        unconstrained(Arc::clone(&self.slot.lock).lock_owned())
    }

    /// As [`lock`](Self::lock) without waiting; `None` if another task is taking the key.
    pub(super) fn try_lock(&self) -> Option<SlotLock> {
        Arc::clone(&self.slot.lock).try_lock_owned().ok()
    }

    /// The lease to join, if there is one; `Err` if there is one that can't be joined.
    pub(super) fn hold(&self) -> Result<Option<Arc<Hold>>, ()> {
        match &*self.slot.occupant.lock() {
            Occupant::SingleKey(hold) => Ok(hold.upgrade()),
            occupant if occupant.is_alive() => Err(()),
            Occupant::Nobody | Occupant::MultiKey(_) => Ok(None),
        }
    }

    pub(super) fn is_taken(&self) -> bool {
        self.slot.occupant.lock().is_alive()
    }

    pub(super) fn occupy(&self, by: Occupant) {
        *self.slot.occupant.lock() = by;
    }
}

impl Occupant {
    fn is_alive(&self) -> bool {
        match self {
            Self::Nobody => false,
            Self::SingleKey(hold) => hold.strong_count() > 0,
            Self::MultiKey(refs) => refs.strong_count() > 0,
        }
    }
}

impl Drop for SlotRef {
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

impl Default for InUse {
    fn default() -> Self {
        let slot = Slot { lock: Arc::default(), occupant: Mutex::new(Occupant::Nobody) };
        Self { refs: 0, slot: Arc::new(slot) }
    }
}
