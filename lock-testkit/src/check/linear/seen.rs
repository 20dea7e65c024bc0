//! The configurations that were visited: operations done, and state.

use std::collections::HashMap;

use foldhash::fast::FixedState;

use super::done::Done;

/// A set of configurations. They are stored in common vectors, so that adding one rarely allocates.
#[derive(Debug)]
pub(super) struct Seen<S> {
    /// For each hash, the configuration that was added last.
    heads: HashMap<u64, usize, FixedState>,
    visited: Vec<Visited<S>>,
    /// For all configurations, the words of their done operations between the full and the empty
    /// ones.
    words: Vec<u64>,
}

#[derive(Debug)]
struct Visited<S> {
    state: S,
    /// How many words of its done operations are full.
    full: usize,
    /// Where the words after those end in `words`.
    end: usize,
    /// The configuration with the same hash that was added before.
    before: Option<usize>,
}

impl<S: Eq + Clone> Seen<S> {
    pub(super) fn new() -> Self {
        Self { heads: HashMap::default(), visited: Vec::new(), words: Vec::new() }
    }

    /// Adds a configuration with its hash; false if it is there already.
    pub(super) fn insert(&mut self, hash: u64, done: &Done, state: &S) -> bool {
        let (full, words) = done.between();
        let before = self.heads.get(&hash).copied();
        let mut next = before;
        while let Some(index) = next {
            let its = &self.visited[index];
            if its.full == full && self.words_of(index) == words && its.state == *state {
                return false;
            }
            next = its.before;
        }
        self.heads.insert(hash, self.visited.len());
        self.words.extend_from_slice(words);
        let end = self.words.len();
        self.visited.push(Visited { state: state.clone(), full, end, before });
        true
    }

    fn words_of(&self, index: usize) -> &[u64] {
        let start = index.checked_sub(1).map_or(0, |before| self.visited[before].end);
        &self.words[start..self.visited[index].end]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(operations: impl IntoIterator<Item = usize>) -> Done {
        let mut done = Done::none(100_000);
        operations.into_iter().for_each(|op| done.flip(op));
        done
    }

    #[test]
    fn configurations_of_one_hash_are_told_apart() {
        let mut seen = Seen::new();
        assert!(seen.insert(7, &done([0]), &'a'));
        assert!(seen.insert(7, &done([64]), &'a'));
        assert!(seen.insert(7, &done(0..64), &'a'));
        assert!(seen.insert(7, &done(0..128), &'a'));
        assert!(seen.insert(7, &done([0]), &'b'));
        assert!(!seen.insert(7, &done([0]), &'a'));
        assert!(!seen.insert(7, &done([64]), &'a'));
        assert!(!seen.insert(7, &done((0..65).chain([64])), &'a'));
        assert!(!seen.insert(7, &done([0]), &'b'));
        assert!(seen.insert(8, &done([0, 64]), &'a'));
    }

    #[test]
    fn a_long_history_costs_no_more_for_each_operation_than_a_short_one() {
        let (mut seen, mut done) = (Seen::new(), done([]));
        for op in 0..100_000 {
            done.flip(op);
            assert!(seen.insert(done.hash(), &done, &()));
        }
        assert!(seen.words.len() <= 100_000, "{} words", seen.words.len());
    }
}
