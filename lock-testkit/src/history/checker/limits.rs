//! Limits on the size of a search.

use std::fmt;

/// Limits on the work that a check may do.
///
/// They count *configurations*, the candidate states of the search, rather than seconds. This makes
/// the verdict deterministic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of configurations to explore. The default is 50 million. The lock checker
    /// lowers it for short histories, see [`for_events`](Self::for_events).
    pub explored: u64,
    /// The maximum number of configurations to keep at once. The default is 100,000.
    pub alive: usize,
}

/// The lock checker's minimum budget of configurations, however short the history.
const BASE_BUDGET: u64 = 2_000_000;
/// The additional budget for each event.
const BUDGET_PER_EVENT: u64 = 100;

impl Limits {
    /// Returns how many configurations the lock checker may explore for this many events.
    ///
    /// The budget is 2 million or a 25th of [`explored`](Limits::explored), whichever is more, plus
    /// 100 per event. It never exceeds `explored`. This ends a hopeless search of a short history
    /// early.
    #[must_use]
    pub fn for_events(&self, events: usize) -> u64 {
        let allowed =
            BASE_BUDGET.max(self.explored / 25).saturating_add(BUDGET_PER_EVENT * events as u64);
        self.explored.min(allowed)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self { explored: 50_000_000, alive: 100_000 }
    }
}

/// The limit that stopped a check before it reached a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LimitReached {
    /// This many configurations were explored.
    Explored(u64),
    /// This many configurations were kept at once.
    Alive(usize),
    /// This many pairs of configurations were compared.
    Compared(u64),
    /// This many operations were in flight at once.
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
