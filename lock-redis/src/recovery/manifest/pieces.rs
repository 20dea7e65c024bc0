//! Consecutive pieces of one manifest.

use std::{collections::VecDeque, ops::RangeInclusive};

/// Numbered pieces, without a gap. The first that was ever written has the number 1.
#[derive(Debug, Default)]
pub(crate) struct Pieces {
    /// The number of pieces before the first one that is kept.
    dropped: u64,
    texts: VecDeque<String>,
}

impl Pieces {
    pub(crate) const fn first(&self) -> u64 {
        self.dropped + 1
    }

    /// The number of the last piece, or `first() - 1` if there is none.
    pub(crate) fn last(&self) -> u64 {
        self.dropped + self.texts.len() as u64
    }

    pub(crate) fn has_all(&self, numbers: &RangeInclusive<u64>) -> bool {
        numbers.is_empty() || (self.first() <= *numbers.start() && *numbers.end() <= self.last())
    }

    /// The pieces from this number on, each with its number. None if that one is missing.
    pub(crate) fn from(&self, number: u64) -> impl Iterator<Item = (u64, &str)> {
        let skipped =
            number.checked_sub(self.first()).and_then(|count| usize::try_from(count).ok());
        let skipped = skipped.unwrap_or(usize::MAX).min(self.texts.len());
        (number..).zip(self.texts.range(skipped..).map(String::as_str))
    }

    /// Adds the piece with this number. After a gap, the earlier ones are dropped.
    pub(crate) fn push(&mut self, number: u64, text: String) {
        if number != self.last() + 1 {
            *self = Self { dropped: number.saturating_sub(1), texts: VecDeque::new() };
        }
        self.texts.push_back(text);
    }

    pub(crate) fn pop_first(&mut self) -> Option<String> {
        self.texts.pop_front().inspect(|_| self.dropped += 1)
    }
}
