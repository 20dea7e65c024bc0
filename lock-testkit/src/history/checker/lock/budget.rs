//! Measures the work and the memory of a search, and compares them with its limits.
//!
//! The unit of both is a small configuration. A large one counts as several.

use std::cell::Cell;

use super::configuration::Configuration;
use crate::history::LimitReached;

/// Reading or copying this many words takes about as long as exploring a small configuration.
const WORDS_PER_EXPLORED: usize = 1_024;
/// This many words count as one more configuration that is kept, or one more comparison.
pub(super) const WORDS_PER_KEPT: usize = 128;

/// The work that a search has done, and the first limit that it has reached.
///
/// A step whose cost can multiply stops early once a limit is reached. Its result is then
/// incomplete, so the search must [`check`](Self::check) the budget before it uses the result.
#[derive(Debug)]
pub(super) struct Budget {
    max_explored: u64,
    max_alive: usize,
    explored: Cell<u64>,
    reached: Cell<Option<LimitReached>>,
}

impl Budget {
    pub(super) fn new(max_explored: u64, max_alive: usize) -> Self {
        Self { max_explored, max_alive, explored: Cell::new(0), reached: Cell::new(None) }
    }

    pub(super) fn explored(&self) -> u64 {
        self.explored.get()
    }

    /// Charges for this many small configurations.
    #[inline]
    pub(super) fn explore(&self, count: usize) {
        let explored = self.explored.get().saturating_add(count as u64);
        self.explored.set(explored);
        if explored > self.max_explored {
            self.stop(LimitReached::Explored(explored));
        }
    }

    /// Charges for reading or copying this many words.
    #[inline]
    pub(super) fn spend(&self, words: usize) {
        if words >= WORDS_PER_EXPLORED {
            self.explore(words / WORDS_PER_EXPLORED);
        }
    }

    /// Records that memory for this many small configurations is in use.
    #[inline]
    pub(super) fn keep(&self, weight: usize) {
        if weight > self.max_alive {
            self.stop(LimitReached::Alive(weight));
        }
    }

    /// Charges for a copy of `config`, which is kept along with `others` like it.
    #[inline]
    pub(super) fn copy<const W: usize>(&self, config: &Configuration<W>, others: usize) {
        self.spend(config.words());
        self.keep(config.weight().saturating_mul(others + 1));
    }

    fn stop(&self, reached: LimitReached) {
        self.reached.set(self.reached.get().or(Some(reached)));
    }

    #[inline]
    pub(super) fn is_spent(&self) -> bool {
        self.reached.get().is_some()
    }

    #[inline]
    pub(super) fn check(&self) -> Result<(), LimitReached> {
        self.reached.get().map_or(Ok(()), Err)
    }

    /// Applies `step` to `config` on each key in turn. Each step can split a configuration, by
    /// adding several results.
    #[inline]
    pub(super) fn on_each_key<const W: usize>(
        &self,
        config: Configuration<W>,
        keys: &[u32],
        results: &mut Vec<Configuration<W>>,
        step: impl Fn(Configuration<W>, u32, &mut Vec<Configuration<W>>),
    ) {
        let Some((first_key, other_keys)) = keys.split_first() else { return };
        let start = results.len();
        step(config, *first_key, results);

        for &key in other_keys {
            let configs = results.split_off(start);
            for config in configs {
                self.explore(1);
                self.copy(&config, results.len());
                if self.is_spent() {
                    return;
                }
                step(config, key, results);
            }
        }
    }
}
