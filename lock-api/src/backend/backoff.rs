//! Exponential backoff with jitter.

use std::time::Duration;

#[cfg(feature = "serde")]
use crate::setting::written::WrittenDuration;
use crate::{Error, Result, runtime::Entropy};

/// A retry policy that uses exponential backoff with jitter.
///
/// The `n`-th delay is `first × multiplierⁿ`, and no delay exceeds `cap`. A fraction of each delay,
/// given by `jitter`, is randomized.
///
/// ```
/// use std::time::Duration;
/// use leasehold::Backoff;
///
/// let patient = Backoff::new(Duration::from_millis(5), Duration::from_millis(250))?
///     .with_multiplier(2.0)?
///     .with_jitter(0.5)?
///     .with_attempts(20)?;
/// assert!(Backoff::new(Duration::ZERO, Duration::from_secs(1)).is_err());
/// # let _ = patient;
/// # Ok::<(), leasehold::Error>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(try_from = "Written")
)]
pub struct Backoff {
    #[cfg_attr(feature = "serde", serde(with = "crate::time::as_text"))]
    first: Duration,
    #[cfg_attr(feature = "serde", serde(with = "crate::time::as_text"))]
    cap: Duration,
    multiplier: f64,
    jitter: f64,
    attempts: Option<u32>,
}

impl Backoff {
    /// Creates a policy whose delays double from `first` up to `cap`.
    ///
    /// Half of each delay is randomized, and attempts are limited only by the deadline.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if `first` is less than 1 ms, or `cap` is
    /// less than `first`.
    pub fn new(first: Duration, cap: Duration) -> Result<Self> {
        if first < Duration::from_millis(1) {
            let value = format!("{first:?}");
            return Err(Error::invalid("backoff.first", value, "at least 1ms"));
        }
        if cap < first {
            let bound = format!("at least the first wait of {first:?}");
            return Err(Error::invalid("backoff.cap", format_args!("{cap:?}"), bound));
        }

        Ok(Self::doubling(first, cap))
    }

    /// A `const` version of [`new`](Self::new).
    ///
    /// # Panics
    ///
    /// Panics if `new` would return an error. In a constant, this is a compile error.
    #[must_use]
    pub const fn doubling(first: Duration, cap: Duration) -> Self {
        assert!(first.as_millis() >= 1, "the first wait must be at least 1ms");
        assert!(cap.as_nanos() >= first.as_nanos(), "the cap must be at least the first wait");
        Self { first, cap, multiplier: 2.0, jitter: 0.5, attempts: None }
    }

    /// Sets the factor by which each delay grows. The default is 2.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) unless `multiplier` is between 1 and 100.
    pub fn with_multiplier(mut self, multiplier: f64) -> Result<Self> {
        if !(1.0..=100.0).contains(&multiplier) {
            return Err(Error::invalid("backoff.multiplier", multiplier, "from 1 to 100"));
        }
        self.multiplier = multiplier;
        Ok(self)
    }

    /// Sets the fraction of each delay that is randomized. The default is 0.5.
    ///
    /// Use 0 to disable jitter, or 1 for anything between no delay and the full delay.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) unless `jitter` is between 0 and 1.
    pub fn with_jitter(mut self, jitter: f64) -> Result<Self> {
        if !(0.0..=1.0).contains(&jitter) {
            return Err(Error::invalid("backoff.jitter", jitter, "from 0 to 1"));
        }
        self.jitter = jitter;
        Ok(self)
    }

    /// Limits the number of attempts, including the first. By default there is no limit.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if `attempts` is 0.
    pub fn with_attempts(mut self, attempts: u32) -> Result<Self> {
        if attempts == 0 {
            return Err(Error::invalid("backoff.attempts", attempts, "at least 1"));
        }
        self.attempts = Some(attempts);
        Ok(self)
    }

    /// Returns an iterator over the delays, which ends when the attempts are exhausted.
    #[must_use]
    pub fn delays<'a>(&self, entropy: &'a dyn Entropy) -> BackoffDelays<'a> {
        BackoffDelays { policy: *self, waits: 0, entropy }
    }

    /// Returns the `n`-th delay, counting from 0, for callers that track failures themselves.
    ///
    /// The attempt limit does not apply.
    #[must_use]
    pub fn delay(&self, n: u32, entropy: &dyn Entropy) -> Duration {
        self.jittered_delay(n, entropy.unit())
    }

    /// The `n`-th wait without jitter.
    pub(crate) fn longest_delay(&self, n: u32) -> Duration {
        self.jittered_delay(n, 0.0)
    }

    /// The `n`-th wait, shortened by `share` (0 to 1) of the most that jitter may take from it.
    fn jittered_delay(&self, n: u32, share: f64) -> Duration {
        let growth = self.multiplier.powi(n.try_into().unwrap_or(i32::MAX));
        let whole = (self.first.as_secs_f64() * growth).min(self.cap.as_secs_f64());
        let wait = Duration::try_from_secs_f64(whole - whole * self.jitter * share);
        wait.unwrap_or(self.cap).max(Duration::from_millis(1))
    }
}

impl Default for Backoff {
    /// Returns a policy that doubles from 10 ms to 250 ms, with 50% jitter and no attempt limit.
    fn default() -> Self {
        Self::doubling(Duration::from_millis(10), Duration::from_millis(250))
    }
}

/// A policy as it is in a configuration, not yet checked.
#[cfg(feature = "serde")]
#[derive(serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Written {
    first: WrittenDuration,
    cap: WrittenDuration,
    multiplier: f64,
    jitter: f64,
    attempts: Option<u32>,
}

#[cfg(feature = "serde")]
impl Default for Written {
    fn default() -> Self {
        let Backoff { first, cap, multiplier, jitter, attempts } = Backoff::default();
        let first = WrittenDuration(first);
        let cap = WrittenDuration(cap);
        Self { first, cap, multiplier, jitter, attempts }
    }
}

#[cfg(feature = "serde")]
impl TryFrom<Written> for Backoff {
    type Error = Error;

    fn try_from(written: Written) -> Result<Self> {
        let Written { first, cap, multiplier, jitter, attempts } = written;
        let checked =
            Self::new(first.0, cap.0)?.with_multiplier(multiplier)?.with_jitter(jitter)?;
        attempts.map_or(Ok(checked), |attempts| checked.with_attempts(attempts))
    }
}

/// An iterator over the delays of a [`Backoff`].
#[derive(Clone, Debug)]
pub struct BackoffDelays<'a> {
    policy: Backoff,
    waits: u32,
    entropy: &'a dyn Entropy,
}

impl Iterator for BackoffDelays<'_> {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        self.waits = self.waits.saturating_add(1);
        if self.policy.attempts.is_some_and(|attempts| self.waits >= attempts) {
            return None;
        }

        Some(self.policy.delay(self.waits - 1, self.entropy))
    }
}
