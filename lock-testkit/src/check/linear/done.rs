//! The operations that a search has done.

use std::hash::BuildHasher as _;

use foldhash::quality::FixedState;

/// A set of operations, as bits. In a long history nearly all operations are either done or not yet
/// possible, so two sets differ only in the few words in between.
#[derive(Clone, Debug)]
pub(super) struct Done {
    words: Vec<u64>,
    /// All words before this one are full.
    full: usize,
    /// All words from this one on are empty.
    end: usize,
    hash: u64,
}

impl Done {
    /// The empty set, with room for this many operations.
    pub(super) fn none(operations: usize) -> Self {
        Self { words: vec![0; operations.div_ceil(64)], full: 0, end: 0, hash: 0 }
    }

    pub(super) fn has(&self, op: usize) -> bool {
        self.words[op / 64] & (1 << (op % 64)) != 0
    }

    /// Adds an operation, or takes it out.
    pub(super) fn flip(&mut self, op: usize) {
        let word = op / 64;
        self.words[word] ^= 1 << (op % 64);
        self.hash ^= mark(op);
        self.full = self.full.min(word);
        self.end = self.end.max(word + 1);
        while self.words.get(self.full) == Some(&u64::MAX) {
            self.full += 1;
        }
        while self.end > 0 && self.words[self.end - 1] == 0 {
            self.end -= 1;
        }
    }

    /// How many words are full, and the words from there to the last that is not empty.
    pub(super) fn between(&self) -> (usize, &[u64]) {
        (self.full, &self.words[self.full..self.end])
    }

    pub(super) const fn hash(&self) -> u64 {
        self.hash
    }
}

/// A scrambled number for each operation. Those of a set, combined by XOR, are its hash.
fn mark(op: usize) -> u64 {
    FixedState::default().hash_one(op)
}
