//! Limits on the size of a search.

use std::fmt;

/// Limits on the work that a check may do.
///
/// They count *configurations*, the candidate states of the search, rather than seconds. This makes
/// the verdict deterministic. In the lock checker, a configuration with many leases or open
/// operations counts as several, so that the limits bound time and memory whatever the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of configurations to explore. The default is 50 million. The lock checker
    /// lowers it for short histories, see [`for_events`](Self::for_events).
    pub explored: u64,
    /// The maximum number of configurations to keep at once. The default is 100,000, which takes
    /// about 100 MB.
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
    /// early. It applies to each group of keys. Once a check has spent twice the budget for its
    /// whole history, the remaining groups get only the 100 per event.
    #[must_use]
    pub fn for_events(&self, events: usize) -> u64 {
        let allowed = BASE_BUDGET.max(self.explored / 25).saturating_add(per_event(events));
        self.explored.min(allowed)
    }

    /// Returns the budget for one search of `events`, in a check of `all_events` that has already
    /// explored `spent` configurations.
    pub(super) fn for_search(&self, events: usize, all_events: usize, spent: u64) -> u64 {
        let left = self.for_events(all_events).saturating_mul(2).saturating_sub(spent);
        self.for_events(events).min(left.max(per_event(events)))
    }
}

fn per_event(events: usize) -> u64 {
    BUDGET_PER_EVENT.saturating_mul(events as u64)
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
