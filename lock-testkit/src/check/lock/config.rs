//! One configuration: a state that the backend may be in at this point of the history.

use std::hash::{BuildHasher as _, Hasher};

use foldhash::fast::FixedState;
use smallvec::SmallVec;

use super::part::{Op, Spec};
use super::zone::Zone;
use crate::model::lock::Span;

/// A set of open operations, by their slots. Each open operation that is not
/// [optional](Op::is_optional) has a slot: a small number of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slots<const W: usize>([u64; W]);

impl<const W: usize> Slots<W> {
    pub(super) const EMPTY: Self = Self([0; W]);
    pub(super) const CAPACITY: usize = 64 * W;

    #[inline]
    pub(super) fn has(&self, slot: u32) -> bool {
        self.0[slot as usize / 64] >> (slot % 64) & 1 == 1
    }

    #[inline]
    pub(super) fn put(&mut self, slot: u32) {
        self.0[slot as usize / 64] |= 1 << (slot % 64);
    }

    #[inline]
    pub(super) fn take(&mut self, slot: u32) {
        self.0[slot as usize / 64] &= !(1 << (slot % 64));
    }

    #[inline]
    pub(super) fn within(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(mine, its)| mine & !its == 0)
    }

    #[inline]
    pub(super) fn without(&self, other: &Self) -> Self {
        let mut rest = *self;
        for (mine, its) in rest.0.iter_mut().zip(&other.0) {
            *mine &= !its;
        }
        rest
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    /// The slots in ascending order.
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

/// No operation.
pub(super) const NOTHING: u32 = u32::MAX;

/// A lease on a key. The [`Zone`] has a variable for its end, and another for that of its minimum
/// hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) key: u32,
    pub(super) lease: u32,
    /// 0: a token that no answer ever shows.
    pub(super) token: u64,
    pub(super) spec: Spec,
    /// Released: only its minimum hold still blocks the key.
    pub(super) released: bool,
    /// Whether it still has a minimum hold, and the variable for that.
    pub(super) holds: bool,
    /// Granted without the minimum hold that was asked for. That is possible only if no caller ever
    /// receives the grant.
    pub(super) lacks_hold: bool,
    /// The open operation that got it in a grant that no answer shows, and may still give it back;
    /// else [`NOTHING`].
    pub(super) by: u32,
}

/// Tokens of one key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tokens {
    /// How many of the tokens that answers show are granted.
    pub(super) granted: u32,
    /// The greatest token granted so far is at least this.
    pub(super) last: u64,
}

pub(super) type Small = SmallVec<[u32; 2]>;

/// A possible state of the keys of a part, with what the open operations have done.
#[derive(Clone, Debug)]
pub(super) struct Config<const W: usize> {
    /// Sorted by key, then lease.
    pub(super) entries: SmallVec<[Entry; 1]>,
    pub(super) tokens: SmallVec<[Tokens; 1]>,
    /// Slots of operations that took effect, or whose outcome fitted a state without changing it.
    pub(super) done: Slots<W>,
    /// Open operations that did what no answer shows: took effect, were granted, or gave up;
    /// sorted.
    pub(super) used: Small,
    /// Open waiting acquires that had a grant before the one in their answer, and so lost their
    /// place in the queue; sorted.
    pub(super) ghosts: Small,
    /// Pairs of a key and a lease whose id can't be granted there any more, if that matters;
    /// sorted.
    pub(super) dead: SmallVec<[(u32, u32); 1]>,
    pub(super) zone: Zone,
}

pub(super) fn insert_sorted(list: &mut Small, value: u32) {
    if let Err(place) = list.binary_search(&value) {
        list.insert(place, value);
    }
}

pub(super) fn remove_sorted(list: &mut Small, value: u32) {
    if let Ok(place) = list.binary_search(&value) {
        list.remove(place);
    }
}

impl<const W: usize> Config<W> {
    pub(super) fn first(keys: usize, now: i64) -> Self {
        Self {
            entries: SmallVec::new(),
            tokens: SmallVec::from_elem(Tokens::default(), keys),
            done: Slots::EMPTY,
            used: Small::new(),
            ghosts: Small::new(),
            dead: SmallVec::new(),
            zone: Zone::at(now),
        }
    }

    /// The zone's variable for the end of an entry.
    #[inline]
    pub(super) fn end(&self, entry: usize) -> usize {
        2 + entry + self.entries[..entry].iter().filter(|entry| entry.holds).count()
    }

    /// The entry of a lease on a key.
    #[inline]
    pub(super) fn find(&self, key: u32, lease: u32) -> Option<usize> {
        self.entries.iter().position(|entry| entry.key == key && entry.lease == lease)
    }

    /// The entry of a lease on a key, if it was not released.
    #[inline]
    pub(super) fn held(&self, key: u32, lease: u32) -> Option<usize> {
        self.find(key, lease).filter(|entry| !self.entries[*entry].released)
    }

    /// Whether an operation has a lease from a grant that no answer shows.
    #[inline]
    pub(super) fn has_unseen(&self, number: u32) -> bool {
        self.entries.iter().any(|entry| entry.by == number && !entry.released)
    }

    /// Whether the id of a request is dead on one of its keys.
    #[inline]
    pub(super) fn is_dead(&self, op: &Op) -> bool {
        !self.dead.is_empty()
            && op.keys.iter().any(|key| self.dead.binary_search(&(*key, op.lease)).is_ok())
    }

    /// Marks the id of a lease as dead on a key.
    pub(super) fn kill(&mut self, key: u32, lease: u32) {
        if let Err(place) = self.dead.binary_search(&(key, lease)) {
            self.dead.insert(place, (key, lease));
        }
    }

    /// Adds an entry that ends within the span `ends` after now.
    pub(super) fn add(&mut self, entry: Entry, ends: Span) {
        let place = self
            .entries
            .iter()
            .position(|other| (other.key, other.lease) > (entry.key, entry.lease))
            .unwrap_or(self.entries.len());
        self.entries.insert(place, entry);
        let var = self.end(place);
        self.zone.insert(var, ends);
        if let (true, Some(holds)) = (entry.holds, entry.spec.holds) {
            self.zone.insert(var + 1, holds);
        }
    }

    /// Drops an entry.
    pub(super) fn drop(&mut self, entry: usize) {
        let var = self.end(entry);
        if self.entries[entry].holds {
            self.zone.remove(var + 1);
        }
        self.zone.remove(var);
        self.entries.remove(entry);
    }

    /// Keeps the points of the zone where each lease is live; false if there are none.
    #[must_use]
    pub(super) fn all_alive(&self, zone: &mut Zone) -> bool {
        (0..self.entries.len()).all(|entry| zone.alive(self.end(entry)))
    }

    /// A hash over what [`same`](Self::same) compares. `pure`: slots of operations that change
    /// nothing.
    pub(super) fn hash(&self, pure: &Slots<W>) -> u64 {
        let mut hasher = FixedState::default().build_hasher();
        for entry in &self.entries {
            hasher.write_u64(u64::from(entry.key) << 32 | u64::from(entry.lease));
            hasher.write_u64(entry.token << 1 | u64::from(entry.released));
        }
        for tokens in &self.tokens {
            hasher.write_u64(u64::from(tokens.granted));
        }
        for (key, lease) in &self.dead {
            hasher.write_u64(u64::from(*key) << 32 | u64::from(*lease));
        }
        self.done.without(pure).hash(&mut hasher);
        hasher.finish()
    }

    /// Whether both are equal, apart from zones, pure operations, `used`, `ghosts` and last tokens.
    pub(super) fn same(&self, other: &Self, pure: &Slots<W>) -> bool {
        self.entries == other.entries
            && self.dead == other.dead
            && self.done.without(pure) == other.done.without(pure)
            && self.tokens.iter().zip(&other.tokens).all(|(a, b)| a.granted == b.granted)
    }

    /// Whether all that may follow `other` may follow this configuration too, zones left aside. The
    /// two must be the [`same`](Self::same). Then it is so if this one has no outcomes left to
    /// explain that `other` has not, no greater last tokens, no more operations used up, and no
    /// more waiters that keep their places.
    pub(super) fn freer(&self, other: &Self) -> bool {
        other.done.within(&self.done)
            && self.tokens.iter().zip(&other.tokens).all(|(a, b)| a.last <= b.last)
            && self.used.iter().all(|op| other.used.binary_search(op).is_ok())
            && other.ghosts.iter().all(|op| self.ghosts.binary_search(op).is_ok())
    }
}
