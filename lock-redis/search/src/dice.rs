//! Random choices that follow from a seed.

use std::{ops::Range, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::Xoshiro256PlusPlus};

#[derive(Debug)]
pub(crate) struct Dice(Xoshiro256PlusPlus);

impl Dice {
    /// Each part of a run has dice of its own, so that it chooses alike under a smaller plan.
    pub(crate) fn new(seed: u64, part: u64) -> Self {
        let first: u64 = Xoshiro256PlusPlus::seed_from_u64(seed).random();
        Self(Xoshiro256PlusPlus::seed_from_u64(first ^ part))
    }

    /// Dice for a part of this part.
    pub(crate) fn split(&mut self) -> Self {
        Self::new(self.0.random(), 0)
    }

    pub(crate) fn percent(&mut self, percent: u32) -> bool {
        self.0.random_ratio(percent, 100)
    }

    pub(crate) fn number(&mut self, range: Range<u32>) -> u32 {
        self.0.random_range(range)
    }

    pub(crate) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.0.random_range(0..all.len())]
    }

    /// A number of milliseconds below one of these.
    pub(crate) fn below(&mut self, bounds: &[u32]) -> u32 {
        let bound = self.pick(bounds);
        self.number(0..bound)
    }

    /// The same as a duration.
    pub(crate) fn span(&mut self, bounds: &[u32]) -> Duration {
        Duration::from_millis(self.below(bounds).into())
    }
}
