//! The choice sequence: a recorded stream of small numbers that makes a run's random decisions. As
//! in Hypothesis, a run is replayed by repeating the sequence, and shrunk by zeroing parts of it.

use std::{fmt, str::FromStr};

use leasehold::__internal::Excerpt;

use crate::{bounds::at_most, split_mix::split_mix};

/// The random decisions of a run, such as task order and latencies, as a sequence of numbers.
///
/// A run records its choices, and [`Sim::choices`](crate::harness::Sim::choices) replays them. 0 is
/// always the simplest choice: FIFO order, no delay, no fault. All choices beyond the end of the
/// sequence are 0.
///
/// The text form separates the numbers with commas, and writes five zeros as `0x5`. A leading `w`
/// or `q`, which stored lines may have, is ignored. It stands for at most 10 million choices.
///
/// ```
/// use leasehold_testkit::harness::Choices;
///
/// let choices: Choices = "3,0x4,1".parse()?;
/// assert_eq!(choices, Choices::from([3, 0, 0, 0, 0, 1, 0]));
/// assert_eq!(choices.to_string(), "3,0x4,1");
/// # Ok::<(), leasehold_testkit::harness::ParseChoicesError>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Choices {
    numbers: Vec<u32>,
}

impl Choices {
    /// Returns the numbers, without trailing zeros.
    #[must_use]
    pub fn numbers(&self) -> &[u32] {
        &self.numbers
    }

    /// Returns the number of non-zero choices.
    #[must_use]
    pub fn unusual(&self) -> usize {
        self.numbers.iter().filter(|choice| **choice != 0).count()
    }

    /// Returns the first `count` choices. All later ones become 0.
    #[must_use]
    pub fn first(&self, count: usize) -> Self {
        Self::from(&self.numbers[..count.min(self.numbers.len())])
    }

    /// Returns a copy in which the choices at `from..to` are 0.
    #[must_use]
    pub fn plain_in(&self, from: usize, to: usize) -> Self {
        let zeroed = |(index, choice): (usize, &u32)| {
            if (from..to).contains(&index) { 0 } else { *choice }
        };
        self.numbers.iter().enumerate().map(zeroed).collect()
    }
}

impl<T: AsRef<[u32]>> From<T> for Choices {
    fn from(numbers: T) -> Self {
        numbers.as_ref().iter().copied().collect()
    }
}

impl FromIterator<u32> for Choices {
    fn from_iter<I: IntoIterator<Item = u32>>(numbers: I) -> Self {
        let mut numbers: Vec<_> = numbers.into_iter().collect();
        let zeros = numbers.iter().rev().take_while(|choice| **choice == 0).count();
        numbers.truncate(numbers.len() - zeros);
        Self { numbers }
    }
}

impl fmt::Display for Choices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for run in self.numbers.chunk_by(|one, other| *one == 0 && *other == 0) {
            match run {
                [one] => write!(f, "{separator}{one}")?,
                zeros => write!(f, "{separator}0x{}", zeros.len())?,
            }
            separator = ",";
        }
        Ok(())
    }
}

/// An error from parsing [`Choices`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid choices: {0}")]
pub struct ParseChoicesError(String);

/// More choices than any run makes.
const MAX_CHOICES: usize = 10_000_000;

impl FromStr for Choices {
    type Err = ParseChoicesError;

    fn from_str(text: &str) -> Result<Self, ParseChoicesError> {
        let mut numbers = Vec::new();
        let mut parts = text.split(',').map(str::trim).filter(|part| !part.is_empty()).peekable();
        parts.next_if(|part| matches!(*part, "w" | "q"));

        for part in parts {
            let parsed = match part.strip_prefix("0x") {
                Some(count) => count.parse().map(|count| (0, count)),
                None => part.parse().map(|choice| (choice, 1)),
            };
            let (choice, count) = parsed.map_err(|_| {
                let part = Excerpt(part);
                ParseChoicesError(format!("a number or `0x` with a count is expected, at `{part}`"))
            })?;

            let len = numbers.len().saturating_add(count);
            at_most("number of choices", len, MAX_CHOICES)
                .map_err(|error| ParseChoicesError(error.to_string()))?;
            numbers.resize(len, choice);
        }

        Ok(Self::from(numbers))
    }
}

/// Makes the choices of a run, from a seed or from a recording, and records them.
#[derive(Debug)]
pub(in crate::harness::sim) struct Chooser {
    source: Source,
    recorded: Vec<u32>,
}

#[derive(Debug)]
enum Source {
    /// The state of a SplitMix64 generator.
    Seed(u64),
    Replay(Choices),
}

impl Chooser {
    pub(in crate::harness::sim) const fn seeded(seed: u64) -> Self {
        Self { source: Source::Seed(seed), recorded: Vec::new() }
    }

    pub(in crate::harness::sim) const fn replaying(choices: Choices) -> Self {
        Self { source: Source::Replay(choices), recorded: Vec::new() }
    }

    /// Chooses a number below `count`. Consumes no choice if 0 is the only option.
    pub(in crate::harness::sim) fn below(&mut self, count: u32) -> u32 {
        if count < 2 {
            return 0;
        }

        let choice = match &mut self.source {
            Source::Seed(state) => draw(state, count),
            Source::Replay(given) => {
                given.numbers.get(self.recorded.len()).map_or(0, |choice| choice % count)
            }
        };
        self.recorded.push(choice);
        choice
    }

    /// Returns `true` with a probability of `per_mille` / 1000.
    pub(in crate::harness::sim) fn chance(&mut self, per_mille: u32) -> bool {
        if per_mille == 0 {
            return false;
        }

        let choice = match &mut self.source {
            Source::Seed(state) => u32::from(draw(state, 1_000) < per_mille),
            Source::Replay(given) => {
                given.numbers.get(self.recorded.len()).map_or(0, |choice| choice % 2)
            }
        };
        self.recorded.push(choice);
        choice == 1
    }

    /// Returns the recorded choices.
    pub(in crate::harness::sim) fn into_choices(self) -> Choices {
        Choices::from(self.recorded)
    }
}

/// Generates a number below `count`, and advances `state`.
fn draw(state: &mut u64, count: u32) -> u32 {
    let high = split_mix(state) >> 32;
    // Lemire 2019: the high half of the product is uniform enough for a fault.
    u32::try_from((high * u64::from(count)) >> 32).unwrap_or(0)
}
