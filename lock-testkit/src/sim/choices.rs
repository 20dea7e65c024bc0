//! The one stream of small numbers that decides everything in a run.

use std::{fmt, str::FromStr};

use crate::generate::split_mix;

/// The choices of a run, in the order in which they were made. 0 is always the plainest choice:
/// first come first served, no delay, no fault. After the last number, every choice is 0.
///
/// A run records its choices, and [`Sim::choices`](super::Sim::choices) repeats them. Their text is
/// short: numbers with commas, where `0x5` means five zeros.
///
/// The text begins with `w` if a request has gone on waiting after an error. Without that, an error
/// ends a wait, as it did in the runs whose choices were recorded before version 0.1.2.
///
/// ```
/// use leasehold_testkit::sim::Choices;
///
/// let choices: Choices = "3,0x4,1".parse()?;
/// assert_eq!(choices, Choices::from([3, 0, 0, 0, 0, 1, 0]));
/// assert_eq!(choices.to_string(), "3,0x4,1");
/// # Ok::<(), leasehold_testkit::sim::ParseChoicesError>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Choices {
    numbers: Vec<u32>,
    waits_go_on: bool,
}

/// The word for `waits_go_on`.
const WAITS_GO_ON: &str = "w";

impl Choices {
    /// The numbers, without the zeros at the end.
    #[must_use]
    pub fn numbers(&self) -> &[u32] {
        &self.numbers
    }

    /// How many choices are not 0.
    #[must_use]
    pub fn unusual(&self) -> usize {
        self.numbers.iter().filter(|choice| **choice != 0).count()
    }

    /// The first `count` choices; all later ones are 0.
    #[must_use]
    pub fn first(&self, count: usize) -> Self {
        Self {
            waits_go_on: self.waits_go_on,
            ..Self::from(&self.numbers[..count.min(self.numbers.len())])
        }
    }

    /// The same choices, but with 0 in the places `from..to`.
    #[must_use]
    pub fn plain_in(&self, from: usize, to: usize) -> Self {
        let plain = |(place, choice): (usize, &u32)| {
            if (from..to).contains(&place) { 0 } else { *choice }
        };
        Self {
            waits_go_on: self.waits_go_on,
            ..self.numbers.iter().enumerate().map(plain).collect()
        }
    }

    /// The same choices, for a run in which waits outlast errors.
    pub(super) fn with_waits_that_go_on(self) -> Self {
        Self { waits_go_on: true, ..self }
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
        Self { numbers, waits_go_on: false }
    }
}

impl fmt::Display for Choices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, mut between) = if self.waits_go_on { (WAITS_GO_ON, ",") } else { ("", "") };
        f.write_str(first)?;
        for run in self.numbers.chunk_by(|one, other| *one == 0 && *other == 0) {
            match run {
                [one] => write!(f, "{between}{one}")?,
                zeros => write!(f, "{between}0x{}", zeros.len())?,
            }
            between = ",";
        }
        Ok(())
    }
}

/// Why a text is not a list of choices.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no choices: a number or `0x` with a count up to 10000000 is expected, at `{0}`")]
pub struct ParseChoicesError(String);

/// More choices than any run makes.
const MOST: usize = 10_000_000;

impl FromStr for Choices {
    type Err = ParseChoicesError;

    fn from_str(text: &str) -> Result<Self, ParseChoicesError> {
        let mut numbers = Vec::new();
        let mut parts = text.split(',').map(str::trim).filter(|part| !part.is_empty()).peekable();
        let waits_go_on = parts.next_if_eq(&WAITS_GO_ON).is_some();
        for part in parts {
            let bad = || ParseChoicesError(part.to_owned());
            match part.strip_prefix("0x") {
                Some(count) => {
                    let count: usize = count.parse().map_err(|_| bad())?;
                    if numbers.len().saturating_add(count) > MOST {
                        return Err(bad());
                    }
                    numbers.resize(numbers.len() + count, 0);
                }
                None => numbers.push(part.parse().map_err(|_| bad())?),
            }
        }
        Ok(Self { waits_go_on, ..Self::from(numbers) })
    }
}

/// Where the choices of a run come from, and what was chosen so far.
#[derive(Debug)]
pub(super) struct Chooser {
    source: Source,
    made: Vec<u32>,
    has_gone_on: bool,
}

#[derive(Debug)]
enum Source {
    /// The state of a SplitMix64 generator.
    Seed(u64),
    Given(Choices),
}

impl Chooser {
    pub(super) const fn seeded(seed: u64) -> Self {
        Self { source: Source::Seed(seed), made: Vec::new(), has_gone_on: false }
    }

    pub(super) const fn given(choices: Choices) -> Self {
        Self { source: Source::Given(choices), made: Vec::new(), has_gone_on: false }
    }

    /// Chooses a number below `count`. If 0 is the only one, nothing is drawn or recorded.
    pub(super) fn below(&mut self, count: u32) -> u32 {
        if count < 2 {
            return 0;
        }
        let choice = match &mut self.source {
            Source::Seed(state) => draw(state, count),
            Source::Given(given) => given.numbers.get(self.made.len()).map_or(0, |it| it % count),
        };
        self.made.push(choice);
        choice
    }

    /// Chooses `true` in this many of a thousand cases.
    pub(super) fn odds(&mut self, per_mille: u32) -> bool {
        if per_mille == 0 {
            return false;
        }
        let choice = match &mut self.source {
            Source::Seed(state) => u32::from(draw(state, 1_000) < per_mille),
            Source::Given(given) => given.numbers.get(self.made.len()).map_or(0, |it| it % 2),
        };
        self.made.push(choice);
        choice == 1
    }

    /// Whether a wait goes on after an error.
    pub(super) const fn wait_goes_on(&mut self) -> bool {
        self.has_gone_on = !matches!(&self.source, Source::Given(given) if !given.waits_go_on);
        self.has_gone_on
    }

    /// What was chosen.
    pub(super) fn made(self) -> Choices {
        Choices { waits_go_on: self.has_gone_on, ..Choices::from(self.made) }
    }
}

/// Draws a number below `count`, and moves `state` on.
fn draw(state: &mut u64, count: u32) -> u32 {
    let high = split_mix(state) >> 32;
    // Lemire 2019: the high half of the product is uniform enough for a fault.
    u32::try_from((high * u64::from(count)) >> 32).unwrap_or(0)
}
