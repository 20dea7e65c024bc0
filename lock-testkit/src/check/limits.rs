//! How much a check may explore.

use std::fmt;

/// Bounds on a check. They count configurations (the states that a search considers), never
/// seconds, so that a verdict is repeatable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Configurations that may be made during the whole check. The lock checker may make that many
    /// only for long histories, see [`for_events`](Self::for_events).
    pub explored: u64,
    /// Configurations that may be alive at once.
    pub alive: usize,
}

/// How many configurations the lock checker may make for any history, and how many more for each
/// event (`EVENT`).
const SHORT: u64 = 2_000_000;
const EVENT: u64 = 100;

impl Limits {
    /// How many configurations the lock checker may make for this many events, so that a hopeless
    /// search ends soon: 2 million or a 25th of [`explored`](Limits::explored), whichever is more,
    /// and a hundred for each event, but at most `explored`.
    #[must_use]
    pub fn for_events(&self, events: usize) -> u64 {
        let allowed = SHORT.max(self.explored / 25).saturating_add(EVENT * events as u64);
        self.explored.min(allowed)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self { explored: 50_000_000, alive: 100_000 }
    }
}

/// Which bound ended a check without a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LimitReached {
    /// This many configurations were made.
    Explored(u64),
    /// This many configurations were alive at once.
    Alive(usize),
    /// Pairs of configurations were compared this many times in all.
    Compared(u64),
    /// This many operations were open at once.
    Open(usize),
}

impl fmt::Display for LimitReached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Explored(count) => write!(f, "{count} configurations explored"),
            Self::Alive(count) => write!(f, "{count} configurations alive at once"),
            Self::Compared(count) => write!(f, "{count} comparisons of configurations"),
            Self::Open(count) => write!(f, "{count} operations open at once"),
        }
    }
}
