//! A configuration: one state that the backend may be in at a given point of the history.
//!
//! Keys, leases and operations are identified by their indices in the partition.

use std::hash::{BuildHasher as _, Hasher};

use foldhash::fast::FixedState;
use smallvec::SmallVec;

use super::budget::{Budget, WORDS_PER_KEPT};
use super::partition::{LeaseTerms, Op};
use super::zone::{FIRST_LEASE_VAR, Zone};
use crate::history::Span;

/// A set of open operations, stored as a bit set of `W` words.
///
/// Each open operation that is not [optional](Op::is_optional) owns a *slot*, which is its bit.
/// Slots are reused, so the set's size depends only on the concurrency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slots<const W: usize>([u64; W]);

impl<const W: usize> Slots<W> {
    pub(super) const EMPTY: Self = Self([0; W]);
    pub(super) const CAPACITY: usize = 64 * W;

    #[inline]
    pub(super) fn contains(&self, slot: u32) -> bool {
        self.0[slot as usize / 64] >> (slot % 64) & 1 == 1
    }

    #[inline]
    pub(super) fn insert(&mut self, slot: u32) {
        self.0[slot as usize / 64] |= 1 << (slot % 64);
    }

    #[inline]
    pub(super) fn remove(&mut self, slot: u32) {
        self.0[slot as usize / 64] &= !(1 << (slot % 64));
    }

    #[inline]
    pub(super) fn is_subset(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(ours, theirs)| ours & !theirs == 0)
    }

    #[inline]
    pub(super) fn without(&self, other: &Self) -> Self {
        let mut rest = *self;
        for (ours, theirs) in rest.0.iter_mut().zip(&other.0) {
            *ours &= !theirs;
        }
        rest
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    /// Returns the slots in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = u32> + use<W> {
        let words = self.0;
        (0_u32..).zip(words).flat_map(|(index, mut word)| {
            std::iter::from_fn(move || {
                let bit = word.trailing_zeros();
                word &= word.wrapping_sub(1);
                (bit < 64).then_some(index * 64 + bit)
            })
        })
    }

    fn hash(&self, hasher: &mut impl Hasher) {
        for word in self.0 {
            hasher.write_u64(word);
        }
    }
}

/// The index that stands for no operation.
pub(super) const NO_OPERATION: u32 = u32::MAX;

/// The slot of an operation that has none.
pub(super) const NO_SLOT: u32 = u32::MAX;

/// A fencing token that appears in no response. Real tokens start at 1.
pub(super) const UNSEEN_TOKEN: u64 = 0;

/// A lease on one key. Its expiry and the end of its minimum hold are variables of the
/// [`Zone`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaseEntry {
    pub(super) key: u32,
    pub(super) lease: u32,
    /// The fencing token, or [`UNSEEN_TOKEN`].
    pub(super) token: u64,
    pub(super) terms: LeaseTerms,
    /// Whether the lease was released or has expired, and only its minimum hold blocks the key.
    pub(super) released: bool,
    /// Whether the zone has a variable for the minimum hold, directly after that for the expiry.
    pub(super) has_min_hold: bool,
    /// Whether the lease was granted without the requested minimum hold. This is possible only if
    /// no caller ever receives the grant.
    pub(super) lacks_min_hold: bool,
    /// Whether it has a minimum hold, and no response has returned its grant so far. Once such a
    /// lease has expired, its client may abandon the hold at any time.
    pub(super) is_undelivered: bool,
    /// If no response shows the grant: the open acquire that got it, and may still abandon it.
    /// Otherwise [`NO_OPERATION`].
    pub(super) unseen_owner: u32,
}

/// How far the fencing tokens of one key have advanced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tokens {
    /// How many of the tokens that appear in responses have been granted.
    pub(super) granted: u32,
    /// A lower bound on the greatest token granted so far.
    pub(super) last: u64,
}

/// A small set of operation indices, in ascending order.
pub(super) type SortedOps = SmallVec<u32, 2>;

/// A possible state of a partition's keys, and the effects that the open operations have had.
#[derive(Clone, Debug)]
pub(super) struct Configuration<const W: usize> {
    /// The leases, sorted by key and then by lease. One that no open operation
    /// [observes](super::open::OpenOps::observes) may have expired. All others are live.
    pub(super) entries: SmallVec<LeaseEntry, 1>,
    /// The state of the tokens, by key.
    pub(super) tokens: SmallVec<Tokens, 1>,
    /// The open operations whose outcome has already been explained.
    pub(super) linearized: Slots<W>,
    /// The open operations that have had an effect which no response shows, such as a grant whose
    /// response was lost.
    pub(super) used: SortedOps,
    /// The open waiters that lost an earlier grant, and with it their queue position.
    pub(super) requeued: SortedOps,
    /// The `(key, lease)` pairs that cannot be granted again, sorted. Only those that a later
    /// operation could observe are stored.
    pub(super) tombstones: SmallVec<(u32, u32), 1>,
    /// The possible values of the current time and the expiries.
    pub(super) zone: Zone,
}

pub(super) fn insert_sorted(list: &mut SortedOps, value: u32) {
    if let Err(position) = list.binary_search(&value) {
        list.insert(position, value);
    }
}

pub(super) fn remove_sorted(list: &mut SortedOps, value: u32) {
    if let Ok(position) = list.binary_search(&value) {
        list.remove(position);
    }
}

#[inline]
fn expiries(entries: &[LeaseEntry]) -> impl Iterator<Item = (&LeaseEntry, usize)> {
    entries.iter().scan(FIRST_LEASE_VAR, |next_var, entry| {
        let var = *next_var;
        *next_var += 1 + usize::from(entry.has_min_hold);
        Some((entry, var))
    })
}

impl<const W: usize> Configuration<W> {
    /// Creates the configuration in which all keys are free.
    pub(super) fn initial(keys: usize, now: i64) -> Self {
        Self {
            entries: SmallVec::new(),
            tokens: smallvec::from_elem(Tokens::default(), keys),
            linearized: Slots::EMPTY,
            used: SortedOps::new(),
            requeued: SortedOps::new(),
            tombstones: SmallVec::new(),
            zone: Zone::at(now),
        }
    }

    /// Returns the zone's variable for the expiry of the entry at `index`.
    #[inline]
    pub(super) fn expiry_var(&self, index: usize) -> usize {
        let min_holds = self.entries[..index].iter().filter(|entry| entry.has_min_hold).count();
        FIRST_LEASE_VAR + index + min_holds
    }

    /// Returns each entry with the zone's variable for its expiry.
    #[inline]
    pub(super) fn expiries(&self) -> impl Iterator<Item = (&LeaseEntry, usize)> {
        expiries(&self.entries)
    }

    /// Returns the index that a lease's entry on a key has, or else would get.
    #[inline]
    fn position(&self, key: u32, lease: u32) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&(key, lease), |entry| (entry.key, entry.lease))
    }

    /// Returns the index of a lease's entry on a key.
    #[inline]
    pub(super) fn find(&self, key: u32, lease: u32) -> Option<usize> {
        self.position(key, lease).ok()
    }

    /// Returns the index of the lease or minimum hold that has `token` on `key`.
    pub(super) fn find_token(&self, key: u32, token: u64) -> Option<usize> {
        self.entries.iter().position(|entry| entry.key == key && entry.token == token)
    }

    /// Like [`find`](Self::find), but ignores a lease that was released.
    #[inline]
    pub(super) fn find_held(&self, key: u32, lease: u32) -> Option<usize> {
        self.find(key, lease).filter(|entry| !self.entries[*entry].released)
    }

    /// Like [`find_held`](Self::find_held), but includes a lease that has expired during its
    /// minimum hold, which a retry gets back. After a release, its id has a tombstone.
    #[inline]
    pub(super) fn find_renewable(&self, key: u32, lease: u32) -> Option<usize> {
        self.find(key, lease).filter(|entry| {
            !self.entries[*entry].released || self.tombstones.binary_search(&(key, lease)).is_err()
        })
    }

    /// Whether an operation holds a lease from a grant that no response shows.
    #[inline]
    pub(super) fn has_unseen_grant(&self, op_index: u32) -> bool {
        self.entries.iter().any(|entry| entry.unseen_owner == op_index && !entry.released)
    }

    /// Whether a request's lease id has a tombstone on any of its keys.
    #[inline]
    pub(super) fn has_tombstone(&self, op: &Op) -> bool {
        !self.tombstones.is_empty()
            && op.keys.iter().any(|key| self.tombstones.binary_search(&(*key, op.lease)).is_ok())
    }

    /// Records that a lease id cannot be granted on a key again.
    pub(super) fn add_tombstone(&mut self, key: u32, lease: u32) {
        if let Err(position) = self.tombstones.binary_search(&(key, lease)) {
            self.tombstones.insert(position, (key, lease));
        }
    }

    /// Adds a lease that expires `lifetime` from now.
    pub(super) fn add_lease(&mut self, entry: LeaseEntry, lifetime: Span) {
        let (Ok(position) | Err(position)) = self.position(entry.key, entry.lease);
        self.entries.insert(position, entry);

        let var = self.expiry_var(position);
        self.zone.insert(var, lifetime);
        if entry.has_min_hold
            && let Some(min_hold) = entry.terms.min_hold
        {
            self.zone.insert(var + 1, min_hold);
        }
    }

    /// Removes the entry at `index`, along with its variables.
    pub(super) fn remove_lease(&mut self, index: usize) {
        let var = self.expiry_var(index);
        if self.entries[index].has_min_hold {
            self.zone.remove(var + 1);
        }
        self.zone.remove(var);
        self.entries.remove(index);
    }

    /// Returns the configuration in which only the minimum hold is left of the entry at `index`,
    /// and has become its expiry. `None` if it has no hold, or that must have ended.
    pub(super) fn with_only_min_hold(&self, index: usize) -> Option<Self> {
        if !self.entries[index].has_min_hold {
            return None;
        }

        let var = self.expiry_var(index);
        let mut next = self.clone();
        if !next.zone.constrain_live(var + 1) {
            return None;
        }

        next.zone.remove(var);
        let entry = &mut next.entries[index];
        entry.has_min_hold = false;
        entry.released = true;
        entry.unseen_owner = NO_OPERATION;
        Some(next)
    }

    /// Removes the entry at `index` in the timings in which any minimum hold has ended. Returns
    /// `false` if there are none.
    #[must_use]
    pub(super) fn remove_after_min_hold(&mut self, index: usize) -> bool {
        let has_ended = !self.entries[index].has_min_hold
            || self.zone.constrain_expired(self.expiry_var(index) + 1);
        self.remove_lease(index);
        has_ended
    }

    /// Removes the leases that have ended by `now` in every timing.
    #[inline]
    pub(super) fn remove_ended(&mut self, now: i64, budget: &Budget) {
        let has_ended = |(entry, var): (&LeaseEntry, usize)| {
            self.zone.latest(var) <= now
                && (!entry.has_min_hold || self.zone.latest(var + 1) <= now)
        };
        if !self.expiries().any(has_ended) {
            return;
        }

        let ended: SmallVec<bool, 8> = self.expiries().map(has_ended).collect();
        for index in (0..ended.len()).rev().filter(|index| ended[*index]) {
            budget.spend(self.entries.len());
            self.remove_lease(index);
        }
    }

    /// Restricts the zone to the timings in which the leases that `is_observed` selects are live.
    /// Returns `false` if there are none. The current time must be at most `until`.
    #[must_use]
    #[inline]
    pub(super) fn constrain_live(
        &mut self,
        until: i64,
        budget: &Budget,
        is_observed: impl Fn(&LeaseEntry) -> bool,
    ) -> bool {
        expiries(&self.entries).all(|(entry, var)| {
            if self.zone.earliest(var) > until || !is_observed(entry) {
                return true;
            }

            budget.spend(self.zone.words());
            !budget.is_spent() && self.zone.constrain_live(var)
        })
    }

    /// Returns about how many machine words it has on the heap.
    #[inline]
    pub(super) fn words(&self) -> usize {
        let bytes = size_of_val(&self.entries[..]) + size_of_val(&self.tokens[..]);
        let lists = self.used.len() + self.requeued.len() + self.tombstones.len();
        bytes / size_of::<u64>() + lists + self.zone.words()
    }

    /// Returns how many small configurations take as much memory.
    #[inline]
    pub(super) fn weight(&self) -> usize {
        1 + self.words() / WORDS_PER_KEPT
    }

    /// Hashes the fields that [`has_same_state`](Self::has_same_state) compares. `pure` has the
    /// slots of the pure operations.
    pub(super) fn hash(&self, pure: &Slots<W>) -> u64 {
        let mut hasher = FixedState::default().build_hasher();

        for entry in &self.entries {
            hasher.write_u64(u64::from(entry.key) << 32 | u64::from(entry.lease));
            hasher.write_u64(entry.token << 1 | u64::from(entry.released));
        }
        for tokens in &self.tokens {
            hasher.write_u64(u64::from(tokens.granted));
        }
        for (key, lease) in &self.tombstones {
            hasher.write_u64(u64::from(*key) << 32 | u64::from(*lease));
        }
        self.linearized.without(pure).hash(&mut hasher);

        hasher.finish()
    }

    /// Whether both have the same leases, tombstones, granted tokens and state-changing operations.
    pub(super) fn has_same_state(&self, other: &Self, pure: &Slots<W>) -> bool {
        self.entries == other.entries
            && self.tombstones == other.tombstones
            && self.linearized.without(pure) == other.linearized.without(pure)
            && self
                .tokens
                .iter()
                .zip(&other.tokens)
                .all(|(ours, theirs)| ours.granted == theirs.granted)
    }

    /// Whether every continuation of `other` is also possible from this configuration, ignoring
    /// zones.
    ///
    /// Both must have the [same state](Self::has_same_state). This one must then have no more
    /// outcomes left to explain, no greater last tokens, no more operations used up, and no more
    /// waiters that keep their positions.
    pub(super) fn dominates(&self, other: &Self) -> bool {
        other.linearized.is_subset(&self.linearized)
            && self.tokens.iter().zip(&other.tokens).all(|(ours, theirs)| ours.last <= theirs.last)
            && self.used.iter().all(|op| other.used.binary_search(op).is_ok())
            && other.requeued.iter().all(|op| self.requeued.binary_search(op).is_ok())
    }
}
