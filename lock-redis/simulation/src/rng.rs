//! The source of all random choices in a run.

use std::{ops::Range, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::Xoshiro256PlusPlus};

#[derive(Debug)]
pub(crate) struct SeededRng(Xoshiro256PlusPlus);

impl SeededRng {
    /// Each part of a run has its own `stream`, so that it makes the same choices after the fault
    /// plan has been shrunk.
    pub(crate) fn new(seed: u64, stream: u64) -> Self {
        let base: u64 = Xoshiro256PlusPlus::seed_from_u64(seed).random();
        Self(Xoshiro256PlusPlus::seed_from_u64(base ^ stream))
    }

    /// Derives an independent generator, such as for one task.
    pub(crate) fn split(&mut self) -> Self {
        Self::new(self.0.random(), 0)
    }

    /// Returns `true` with the given probability.
    pub(crate) fn percent(&mut self, percent: u32) -> bool {
        self.0.random_ratio(percent, 100)
    }

    pub(crate) fn in_range(&mut self, range: Range<u32>) -> u32 {
        self.0.random_range(range)
    }

    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.0.random_range(0..choices.len())]
    }

    /// Picks one of `bounds`, and then a number below it. This mixes orders of magnitude.
    pub(crate) fn below(&mut self, bounds: &[u32]) -> u32 {
        let bound = self.pick(bounds);
        self.in_range(0..bound)
    }

    /// Like [`below`](Self::below), with bounds in milliseconds.
    pub(crate) fn duration_below(&mut self, bounds: &[u32]) -> Duration {
        Duration::from_millis(self.below(bounds).into())
    }
}
