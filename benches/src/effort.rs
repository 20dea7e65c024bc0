//! Chooses between a full run and a smoke test.

use std::time::Duration;

/// The length of a run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effort {
    Full,
    /// Just enough to show that everything runs.
    Quick,
}

impl Effort {
    pub(crate) fn pick<T>(self, full: T, quick: T) -> T {
        match self {
            Self::Full => full,
            Self::Quick => quick,
        }
    }

    /// The number of rounds, in each of which every subject runs once.
    pub(crate) fn rounds(self) -> usize {
        self.pick(13, 1)
    }

    /// How long each subject runs per round.
    pub(crate) fn round(self) -> Duration {
        Duration::from_millis(self.pick(100, 50))
    }
}
