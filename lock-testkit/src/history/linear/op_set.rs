//! The set of linearized operations: a bit set with an incremental (Zobrist) hash.

use std::hash::BuildHasher as _;

use foldhash::quality::FixedState;

/// A set of operations.
///
/// In a long history, nearly all operations are either linearized or not yet invoked. The set
/// therefore tracks the few words in between, which are all that the cache has to store.
#[derive(Clone, Debug)]
pub(super) struct OpSet {
    words: Vec<u64>,
    /// All words before this one are full.
    full_words: usize,
    /// All words from this one on are empty.
    end: usize,
    hash: u64,
}

impl OpSet {
    /// Creates an empty set with room for this many operations.
    pub(super) fn new(operations: usize) -> Self {
        Self { words: vec![0; operations.div_ceil(64)], full_words: 0, end: 0, hash: 0 }
    }

    pub(super) fn contains(&self, op: usize) -> bool {
        self.words[op / 64] & (1 << (op % 64)) != 0
    }

    /// Inserts an operation if it is absent, and removes it otherwise.
    pub(super) fn toggle(&mut self, op: usize) {
        let word = op / 64;
        self.words[word] ^= 1 << (op % 64);
        self.hash ^= zobrist_key(op);

        self.full_words = self.full_words.min(word);
        self.end = self.end.max(word + 1);
        while self.words.get(self.full_words) == Some(&u64::MAX) {
            self.full_words += 1;
        }
        while self.end > 0 && self.words[self.end - 1] == 0 {
            self.end -= 1;
        }
    }

    /// Returns the number of leading full words, and the remaining words without trailing empty
    /// ones.
    pub(super) fn compressed(&self) -> (usize, &[u64]) {
        (self.full_words, &self.words[self.full_words..self.end])
    }

    pub(super) const fn hash(&self) -> u64 {
        self.hash
    }
}

/// Returns an operation's pseudorandom key. The hash of a set is the XOR of its members' keys.
fn zobrist_key(op: usize) -> u64 {
    FixedState::default().hash_one(op)
}
