//! [`Pieces`]: a run of consecutive pieces of one manifest.
//!
//! A manifest lists a process's leases in an append-only log of texts, its *pieces*, which are
//! numbered from 1. The oldest ones are dropped when they are outdated. `text.rs` has their format.

use std::{collections::VecDeque, ops::RangeInclusive};

/// Numbered pieces, without a gap.
#[derive(Debug, Default)]
pub(crate) struct Pieces {
    /// How many pieces came before the first one that is kept.
    dropped: u64,
    texts: VecDeque<String>,
}

impl Pieces {
    pub(crate) const fn first_number(&self) -> u64 {
        self.dropped + 1
    }

    /// The number of the last piece. If there is none, `first_number()..=last_number()` is empty.
    pub(crate) fn last_number(&self) -> u64 {
        self.dropped + self.texts.len() as u64
    }

    pub(crate) fn has_all(&self, numbers: &RangeInclusive<u64>) -> bool {
        let kept = self.first_number()..=self.last_number();
        numbers.is_empty() || (kept.contains(numbers.start()) && kept.contains(numbers.end()))
    }

    /// The pieces from this number on, each with its number. Yields nothing if the piece with this
    /// number is missing.
    pub(crate) fn starting_at(&self, number: u64) -> impl Iterator<Item = (u64, &str)> {
        let start = self.index_of(number).unwrap_or(self.texts.len());
        (number..).zip(self.texts.range(start..).map(String::as_str))
    }

    fn index_of(&self, number: u64) -> Option<usize> {
        let index = usize::try_from(number.checked_sub(self.first_number())?).ok()?;
        (index < self.texts.len()).then_some(index)
    }

    /// Adds the piece with this number. Unless it follows the last piece, all others are dropped.
    pub(crate) fn push(&mut self, number: u64, text: String) {
        if number != self.last_number() + 1 {
            *self = Self { dropped: number.saturating_sub(1), texts: VecDeque::new() };
        }
        self.texts.push_back(text);
    }

    /// Drops the pieces before the one with this number.
    pub(crate) fn drop_before(&mut self, number: u64) {
        while self.first_number() < number && !self.texts.is_empty() {
            self.pop_first();
        }
    }

    /// Drops all pieces. The numbering continues.
    pub(crate) fn drop_all(&mut self) {
        self.drop_before(self.last_number() + 1);
    }

    pub(crate) fn pop_first(&mut self) -> Option<String> {
        let text = self.texts.pop_front()?;
        self.dropped += 1;
        Some(text)
    }
}
