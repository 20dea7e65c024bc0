//! The cache of visited configurations, which keeps the search from exploring any of them twice.

use std::collections::HashMap;

use foldhash::fast::FixedState;

use super::op_set::OpSet;

/// A hash set of configurations, with separate chaining.
///
/// All entries share a few vectors, so that an insertion rarely allocates.
#[derive(Debug)]
pub(super) struct Cache<S> {
    /// For each hash, the configuration that was added last.
    heads: HashMap<u64, usize, FixedState>,
    visited: Vec<Visited<S>>,
    /// The [compressed](OpSet::compressed) operation sets of all configurations, concatenated.
    words: Vec<u64>,
}

#[derive(Debug)]
struct Visited<S> {
    state: S,
    /// The number of leading full words in its operation set.
    full_words: usize,
    /// Where its remaining words end in [`Cache::words`].
    end: usize,
    /// The previous configuration with the same hash.
    previous: Option<usize>,
}

impl<S: Eq + Clone> Cache<S> {
    pub(super) fn new() -> Self {
        Self { heads: HashMap::default(), visited: Vec::new(), words: Vec::new() }
    }

    /// Inserts a configuration. Returns `false` if it was already present.
    pub(super) fn insert(&mut self, hash: u64, linearized: &OpSet, state: &S) -> bool {
        let (full_words, words) = linearized.compressed();
        let previous = self.heads.get(&hash).copied();

        let mut next = previous;
        while let Some(index) = next {
            let candidate = &self.visited[index];
            if candidate.full_words == full_words
                && self.words_of(index) == words
                && candidate.state == *state
            {
                return false;
            }
            next = candidate.previous;
        }

        self.heads.insert(hash, self.visited.len());
        self.words.extend_from_slice(words);
        let end = self.words.len();
        self.visited.push(Visited { state: state.clone(), full_words, end, previous });
        true
    }

    fn words_of(&self, index: usize) -> &[u64] {
        let start = index.checked_sub(1).map_or(0, |previous| self.visited[previous].end);
        &self.words[start..self.visited[index].end]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op_set(operations: impl IntoIterator<Item = usize>) -> OpSet {
        let mut set = OpSet::new(100_000);
        operations.into_iter().for_each(|op| set.toggle(op));
        set
    }

    #[test]
    fn insert_distinguishes_configurations_with_equal_hashes() {
        let mut cache = Cache::new();

        assert!(cache.insert(7, &op_set([0]), &'a'));
        assert!(cache.insert(7, &op_set([64]), &'a'));
        assert!(cache.insert(7, &op_set(0..64), &'a'));
        assert!(cache.insert(7, &op_set(0..128), &'a'));
        assert!(cache.insert(7, &op_set([0]), &'b'));

        assert!(!cache.insert(7, &op_set([0]), &'a'));
        assert!(!cache.insert(7, &op_set([64]), &'a'));
        assert!(!cache.insert(7, &op_set((0..65).chain([64])), &'a'));
        assert!(!cache.insert(7, &op_set([0]), &'b'));

        assert!(cache.insert(8, &op_set([0, 64]), &'a'));
    }

    #[test]
    fn cache_stores_at_most_one_word_per_sequential_operation() {
        let mut cache = Cache::new();
        let mut done = op_set([]);

        for op in 0..100_000 {
            done.toggle(op);
            assert!(cache.insert(done.hash(), &done, &()));
        }

        assert!(cache.words.len() <= 100_000, "{} words", cache.words.len());
    }
}
