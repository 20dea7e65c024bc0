//! The operations that are open at the current point of the search, indexed by what they can do.
//!
//! An operation is *open* from its invocation until it returns or can no longer take effect. This
//! state is the same for all configurations.

use std::collections::{BTreeMap, BTreeSet};

use super::configuration::{Configuration, LeaseEntry, NO_OPERATION, NO_SLOT, Slots};
use super::partition::{Op, OpKind, Partition};
use crate::history::Mode;

/// The open operations of a partition.
#[derive(Debug)]
pub(super) struct OpenOps<const W: usize> {
    /// The operation in each slot.
    slots: Vec<u32>,
    free_slots: Vec<u32>,
    /// The slot of each operation by its index, or [`NO_SLOT`].
    slot_of: Vec<u32>,
    /// Slots of pure operations.
    pub(super) pure: Slots<W>,
    /// Slots of operations that change the state.
    pub(super) mutating: Slots<W>,
    /// Open waiting acquires.
    waiters: BTreeSet<u32>,
    /// Open acquires that are going to time out.
    pub(super) timed_out: BTreeSet<u32>,
    /// Open acquires that may give up before a response shows it, and whose id other operations may
    /// use.
    pub(super) may_give_up: BTreeSet<u32>,
    /// Open acquires that are going to return, and may lose a grant and queue again before that.
    pub(super) may_requeue: BTreeSet<u32>,
    /// Enqueued acquires that are going to be granted.
    enqueued: BTreeSet<u32>,
    /// For each open request: the slots of the acquires that were enqueued before it.
    ahead: BTreeMap<u32, Slots<W>>,
    /// Acquires with an unknown outcome, grouped by [`Op::is_referenced`] and [`Op::class`].
    unknown_acquires: BTreeMap<(bool, u32), BTreeSet<u32>>,
    /// Renewals, downgrades and releases with an unknown outcome, grouped by lease and class.
    unknown_by_lease: BTreeMap<(u32, u32), BTreeSet<u32>>,
    /// Revocations with an unknown outcome.
    pub(super) unknown_revokes: BTreeSet<u32>,
    /// The total [size](Op::size) of the open operations that have a slot.
    slots_size: usize,
}

impl<const W: usize> OpenOps<W> {
    pub(super) fn new(partition: &Partition) -> Self {
        Self {
            slots: Vec::new(),
            free_slots: Vec::new(),
            slot_of: vec![NO_SLOT; partition.ops.len()],
            pure: Slots::EMPTY,
            mutating: Slots::EMPTY,
            waiters: BTreeSet::new(),
            timed_out: BTreeSet::new(),
            may_give_up: BTreeSet::new(),
            may_requeue: BTreeSet::new(),
            enqueued: BTreeSet::new(),
            ahead: BTreeMap::new(),
            unknown_acquires: BTreeMap::new(),
            unknown_by_lease: BTreeMap::new(),
            unknown_revokes: BTreeSet::new(),
            slots_size: 0,
        }
    }

    pub(super) fn slot(&self, op: u32) -> u32 {
        self.slot_of[op as usize]
    }

    pub(super) fn op_in(&self, slot: u32) -> u32 {
        self.slots[slot as usize]
    }

    /// Opens an operation.
    pub(super) fn invoke(&mut self, op_index: u32, partition: &Partition) {
        let op = &partition.ops[op_index as usize];
        if op.waits {
            self.waiters.insert(op_index);
        }
        if op.may_requeue && !matches!(op.kind, OpKind::MayAcquire) {
            self.may_requeue.insert(op_index);
        }

        match op.kind {
            OpKind::MayAcquire => {
                self.unknown_acquires
                    .entry((op.is_referenced, op.class))
                    .or_default()
                    .insert(op_index);
                if op.is_referenced {
                    self.may_give_up.insert(op_index);
                }
            }
            OpKind::MayExtend { .. } | OpKind::MayDowngrade | OpKind::MayRelease => {
                self.unknown_by_lease.entry((op.lease, op.class)).or_default().insert(op_index);
            }
            OpKind::MayRevoke | OpKind::MayRevokeLease { .. } => {
                self.unknown_revokes.insert(op_index);
            }
            OpKind::TimedOut { .. } => {
                self.timed_out.insert(op_index);
                self.may_give_up.insert(op_index);
            }
            _ => {}
        }

        if !op.is_optional() {
            self.assign_slot(op_index, op.is_pure());
            self.slots_size += op.size();
        }
        if op.terms.is_some() && !op.shares_position {
            self.record_waiters_ahead(op_index, partition);
        }
    }

    fn assign_slot(&mut self, op_index: u32, pure: bool) {
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(NO_OPERATION);
            u32::try_from(self.slots.len() - 1).unwrap_or(NO_SLOT)
        });
        self.slots[slot as usize] = op_index;
        self.slot_of[op_index as usize] = slot;

        let set = if pure { &mut self.pure } else { &mut self.mutating };
        set.insert(slot);
    }

    /// Records the queued waiters that a new request must not overtake.
    fn record_waiters_ahead(&mut self, op_index: u32, partition: &Partition) {
        let mut ahead = Slots::EMPTY;
        for &other in &self.enqueued {
            if shares_key(&partition.ops[other as usize], &partition.ops[op_index as usize]) {
                ahead.insert(self.slot(other));
            }
        }

        if !ahead.is_empty() {
            self.ahead.insert(op_index, ahead);
        }
    }

    /// Records that a waiter has joined the queue.
    pub(super) fn enqueue(&mut self, op_index: u32, partition: &Partition) {
        if matches!(partition.ops[op_index as usize].kind, OpKind::Granted { .. }) {
            self.enqueued.insert(op_index);
        }
    }

    /// Records that a waiter may have left the queue, or moved to its end.
    pub(super) fn lose_position(&mut self, op_index: u32) {
        self.enqueued.remove(&op_index);
        let slot = self.slot(op_index);
        if slot != NO_SLOT {
            self.ahead.values_mut().for_each(|ahead| ahead.remove(slot));
        }
    }

    /// Closes an operation and frees its slot.
    pub(super) fn close(&mut self, op_index: u32, partition: &Partition) {
        let op = &partition.ops[op_index as usize];
        self.waiters.remove(&op_index);
        self.timed_out.remove(&op_index);
        self.may_give_up.remove(&op_index);
        self.may_requeue.remove(&op_index);
        self.enqueued.remove(&op_index);
        self.ahead.remove(&op_index);
        self.unknown_revokes.remove(&op_index);
        remove_from(&mut self.unknown_acquires, &(op.is_referenced, op.class), op_index);
        remove_from(&mut self.unknown_by_lease, &(op.lease, op.class), op_index);

        let slot = self.slot(op_index);
        if slot == NO_SLOT {
            return;
        }

        self.slot_of[op_index as usize] = NO_SLOT;
        self.slots[slot as usize] = NO_OPERATION;
        self.free_slots.push(slot);
        self.slots_size -= op.size();
        self.pure.remove(slot);
        self.mutating.remove(slot);
        for ahead in self.ahead.values_mut() {
            ahead.remove(slot);
        }
    }

    /// Closes and returns the acquires with an unknown outcome whose id now has a tombstone on
    /// their key. They can neither be granted nor wait any longer.
    pub(super) fn close_tombstoned(
        &mut self,
        key: u32,
        lease: u32,
        partition: &Partition,
    ) -> Vec<u32> {
        let closed: Vec<u32> = self
            .unknown_acquires
            .range((true, 0)..)
            .flat_map(|(_, ops)| ops)
            .copied()
            .filter(|op| partition.ops[*op as usize].lease == lease)
            .filter(|op| partition.ops[*op as usize].keys[..] == [key])
            .collect();

        for &op_index in &closed {
            self.close(op_index, partition);
        }
        closed
    }

    /// Returns about how many words it takes to try the open operations on `config`.
    #[inline]
    pub(super) fn words_to_try(&self, config: &Configuration<W>) -> usize {
        let unknown = self.unknown_acquires.len() + self.unknown_revokes.len();
        config.words() + (self.slots_size + unknown) * (1 + config.entries.len())
    }

    /// Whether it can make a difference to an open operation that a lease has expired.
    ///
    /// Until it does, the search need not tell the two cases apart. Many readers, or the keys of a
    /// large request, could otherwise expire in exponentially many orders.
    pub(super) fn observes(&self, entry: &LeaseEntry, partition: &Partition) -> bool {
        let is_observer = |op_index: &u32| {
            let op = &partition.ops[*op_index as usize];
            let observes_others = match op.kind {
                OpKind::Extended { .. }
                | OpKind::Downgraded
                | OpKind::Lost
                | OpKind::Released
                | OpKind::NotHeld => false,
                OpKind::RevokedLease { token, .. } => token == entry.token,
                _ => !op.is_uncounted_reader || entry.terms.mode == Mode::Exclusive,
            };
            (observes_others || op.lease == entry.lease) && op.has_key(entry.key)
        };

        let with_slot = self.slots.iter().filter(|op_index| **op_index != NO_OPERATION);
        entry.is_undelivered
            || self.has_unknown_acquire_or_revoke()
            || with_slot.chain(&self.may_requeue).any(is_observer)
            || self.may_change_unseen(entry)
    }

    /// Returns the first unused acquire with an unknown outcome from each class.
    pub(super) fn unknown_acquires<'a>(
        &'a self,
        config: &'a Configuration<W>,
    ) -> impl Iterator<Item = u32> + 'a {
        let is_unused =
            |op: &&u32| config.used.binary_search(*op).is_err() && !config.has_unseen_grant(**op);
        self.unknown_acquires.values().filter_map(move |ops| ops.iter().find(is_unused).copied())
    }

    /// Whether any acquire or revocation with an unknown outcome is open.
    pub(super) fn has_unknown_acquire_or_revoke(&self) -> bool {
        !self.unknown_acquires.is_empty() || !self.unknown_revokes.is_empty()
    }

    /// Whether any renewal, downgrade or release of `lease` with an unknown outcome is open.
    #[inline]
    fn has_unknown_calls_on(&self, lease: u32) -> bool {
        !self.unknown_by_lease.is_empty()
            && self.unknown_by_lease.range((lease, 0)..=(lease, u32::MAX)).next().is_some()
    }

    /// Whether a lease can change although no response shows it.
    #[inline]
    pub(super) fn may_change_unseen(&self, entry: &LeaseEntry) -> bool {
        entry.unseen_owner != NO_OPERATION
            || (entry.released && entry.is_undelivered)
            || self.has_unknown_calls_on(entry.lease)
    }

    /// Returns the first unused renewal, downgrade or release of `lease` with an unknown outcome
    /// from each class.
    pub(super) fn unknown_calls_on<'a>(
        &'a self,
        lease: u32,
        config: &'a Configuration<W>,
    ) -> impl Iterator<Item = u32> + 'a {
        let is_unused = |op: &&u32| config.used.binary_search(*op).is_err();
        let classes = self.unknown_by_lease.range((lease, 0)..=(lease, u32::MAX));
        classes.filter_map(move |(_, ops)| ops.iter().find(is_unused).copied())
    }

    /// Whether an acquire that was enqueued before this request still waits.
    pub(super) fn is_behind(&self, op_index: u32, config: &Configuration<W>) -> bool {
        let Some(ahead) = self.ahead.get(&op_index) else { return false };
        let is_waiting = |slot| config.requeued.binary_search(&self.op_in(slot)).is_err();
        ahead.without(&config.linearized).iter().any(is_waiting)
    }

    /// Returns the other acquires that may be waiting for one of an operation's keys.
    pub(super) fn possible_waiters<'a>(
        &'a self,
        op_index: u32,
        partition: &'a Partition,
        config: &'a Configuration<W>,
        tombstones: bool,
    ) -> impl Iterator<Item = u32> + 'a {
        let request = &partition.ops[op_index as usize];
        self.waiters.iter().copied().filter(move |&other| {
            let op = &partition.ops[other as usize];
            other != op_index
                && shares_key(op, request)
                && config.used.binary_search(&other).is_err()
                && !config.has_unseen_grant(other)
                && !(tombstones && config.has_tombstone(op))
                && !(matches!(op.kind, OpKind::Granted { .. })
                    && config.linearized.contains(self.slot(other)))
        })
    }

    /// Counts the lease ids that are definitely waiting for an operation's key. An id has one queue
    /// position however many calls use it, and none once it is granted.
    pub(super) fn definite_waiter_count(
        &self,
        op_index: u32,
        partition: &Partition,
        config: &Configuration<W>,
    ) -> usize {
        let request = &partition.ops[op_index as usize];
        let is_waiting = |op_index: &&u32| {
            let op = &partition.ops[**op_index as usize];
            let granted = op.keys.iter().any(|key| config.find_held(*key, op.lease).is_some());
            let lost_position = config.requeued.binary_search(op_index).is_ok();
            shares_key(op, request)
                && !granted
                && !lost_position
                && !config.linearized.contains(self.slot(**op_index))
        };

        let waiting = self.enqueued.iter().filter(is_waiting);
        let leases: BTreeSet<u32> =
            waiting.map(|op_index| partition.ops[*op_index as usize].lease).collect();
        leases.len()
    }
}

/// Removes an operation from its group, and the group if it is then empty.
fn remove_from<K: Ord>(sets: &mut BTreeMap<K, BTreeSet<u32>>, key: &K, op_index: u32) {
    if let Some(set) = sets.get_mut(key) {
        set.remove(&op_index);
        if set.is_empty() {
            sets.remove(key);
        }
    }
}

fn shares_key(one: &Op, other: &Op) -> bool {
    one.keys.iter().any(|key| other.has_key(*key))
}
