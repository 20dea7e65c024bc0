//! A set of configurations that keeps only the most general ones (an antichain).

use std::collections::HashMap;

use foldhash::fast::FixedState;
use smallvec::SmallVec;

use super::budget::WORDS_PER_KEPT;
use super::configuration::{Configuration, Slots};

/// The size at which lookups switch from a linear scan to the hash index.
const INDEX_THRESHOLD: usize = 48;

/// A set of configurations in which none subsumes another.
///
/// One configuration *subsumes* another if it allows all of the other's continuations. Indices are
/// stable until [`drain`](Self::drain), so the table also serves as a work list.
#[derive(Debug)]
pub(super) struct Table<const W: usize> {
    /// The configurations in order of insertion, with `None` for those that were subsumed later.
    configs: Vec<Option<Configuration<W>>>,
    hashes: Vec<u64>,
    by_hash: HashMap<u64, SmallVec<u32, 2>, FixedState>,
    /// The total [weight](Configuration::weight) of the configurations.
    weight: usize,
    /// The number of comparisons so far. One of large configurations counts as several.
    comparisons: u64,
    /// Beyond this limit, configurations are inserted without comparison, because the search is
    /// about to stop.
    max_comparisons: u64,
}

impl<const W: usize> Table<W> {
    pub(super) fn new(max_comparisons: u64) -> Self {
        Self {
            configs: Vec::new(),
            hashes: Vec::new(),
            by_hash: HashMap::default(),
            weight: 0,
            comparisons: 0,
            max_comparisons,
        }
    }

    /// Returns the number of comparisons if it exceeds the limit.
    pub(super) fn excess_comparisons(&self) -> Option<u64> {
        (self.comparisons > self.max_comparisons).then_some(self.comparisons)
    }

    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    /// Returns the index that the next configuration will get.
    pub(super) fn end_index(&self) -> usize {
        self.configs.len()
    }

    pub(super) fn get(&self, index: usize) -> Option<&Configuration<W>> {
        self.configs[index].as_ref()
    }

    /// Inserts a configuration unless it is subsumed, and removes those that it subsumes.
    pub(super) fn insert(&mut self, mut config: Configuration<W>, pure: &Slots<W>) {
        let hash = config.hash(pure);
        let candidates = if self.comparisons > self.max_comparisons {
            SmallVec::new()
        } else {
            self.candidates(hash)
        };
        self.comparisons += candidates.len() as u64;

        for index in candidates {
            let Some(other) = &self.configs[index as usize] else {
                continue;
            };

            let mut work = other.words();
            let subsumed = compare(other, &mut config, pure, &mut work);
            self.comparisons += (work / WORDS_PER_KEPT) as u64;
            match subsumed {
                Subsumed::New => return,
                Subsumed::Old => self.remove(index),
                Subsumed::Neither => {}
            }
            if self.comparisons > self.max_comparisons {
                break;
            }
        }

        self.push(hash, config);
    }

    /// Returns the indices of the configurations with this hash.
    fn candidates(&self, hash: u64) -> SmallVec<u32, 8> {
        if self.configs.len() >= INDEX_THRESHOLD {
            return self.by_hash.get(&hash).into_iter().flatten().copied().collect();
        }

        let indexed = (0_u32..).zip(&self.hashes);
        indexed.filter(|(_, other)| **other == hash).map(|(index, _)| index).collect()
    }

    fn remove(&mut self, index: u32) {
        self.weight -= self.configs[index as usize].take().map_or(0, |config| config.weight());
    }

    fn push(&mut self, hash: u64, config: Configuration<W>) {
        self.weight += config.weight();
        self.configs.push(Some(config));
        self.hashes.push(hash);

        if self.configs.len() < INDEX_THRESHOLD {
            return;
        }

        // Build the index on reaching the threshold, and extend it from then on.
        let first_new =
            if self.configs.len() == INDEX_THRESHOLD { 0 } else { self.configs.len() - 1 };
        for (index, hash) in (0_u32..).zip(&self.hashes).skip(first_new) {
            self.by_hash.entry(*hash).or_default().push(index);
        }
    }

    /// Empties the table.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Configuration<W>> + use<'_, W> {
        self.hashes.clear();
        self.by_hash.clear();
        self.weight = 0;
        self.configs.drain(..).flatten()
    }
}

/// Which of two configurations is not needed.
enum Subsumed {
    Old,
    New,
    Neither,
}

/// Compares two configurations, and merges the zone of `old` into that of `new` if it can.
#[inline]
fn compare<const W: usize>(
    old: &Configuration<W>,
    new: &mut Configuration<W>,
    pure: &Slots<W>,
    work: &mut usize,
) -> Subsumed {
    if !old.has_same_state(new, pure) {
        return Subsumed::Neither;
    }

    if old.dominates(new) {
        if old.zone.includes(&new.zone, work) {
            return Subsumed::New;
        }

        // If they differ only in timing, try to merge their zones.
        if new.dominates(old)
            && let Some(union) = old.zone.union(&new.zone, work)
        {
            new.zone = union;
            return Subsumed::Old;
        }
    }

    if new.dominates(old) && new.zone.includes(&old.zone, work) {
        return Subsumed::Old;
    }
    Subsumed::Neither
}
