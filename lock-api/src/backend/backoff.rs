//! How long to wait between tries.

use std::time::Duration;

#[cfg(feature = "serde")]
use crate::setting::written::WrittenDuration;
use crate::{Error, Result, runtime::Entropy};

/// Jittered exponential backoff: how often to try, and how long to wait in between.
///
/// The `n`-th wait is `first × multiplierⁿ`, at most `cap` (the first one too), and a share
/// `jitter` of it is random.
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
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    first: Duration,
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    cap: Duration,
    multiplier: f64,
    jitter: f64,
    attempts: Option<u32>,
}

impl Backoff {
    /// Waits from `first` up to `cap`; doubling, half of each wait random, as many tries as the
    /// deadline allows.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a first wait below 1 ms, or a cap
    /// below the first wait.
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

    /// As [`new`](Self::new), for a constant.
    ///
    /// # Panics
    /// Where `new` fails. In a constant, that is an error at compile time.
    #[must_use]
    pub const fn doubling(first: Duration, cap: Duration) -> Self {
        assert!(first.as_millis() >= 1, "the first wait must be at least 1ms");
        assert!(cap.as_nanos() >= first.as_nanos(), "the cap must be at least the first wait");
        Self { first, cap, multiplier: 2.0, jitter: 0.5, attempts: None }
    }

    /// Each wait is this many times the one before.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) outside of 1 to 100.
    pub fn with_multiplier(mut self, multiplier: f64) -> Result<Self> {
        if !(1.0..=100.0).contains(&multiplier) {
            return Err(Error::invalid("backoff.multiplier", multiplier, "from 1 to 100"));
        }
        self.multiplier = multiplier;
        Ok(self)
    }

    /// This share of each wait is random: 0 for none, 1 for anything from nothing to the whole
    /// wait.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) outside of 0 to 1.
    pub fn with_jitter(mut self, jitter: f64) -> Result<Self> {
        if !(0.0..=1.0).contains(&jitter) {
            return Err(Error::invalid("backoff.jitter", jitter, "from 0 to 1"));
        }
        self.jitter = jitter;
        Ok(self)
    }

    /// At most this many tries, the first included.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for 0.
    pub fn with_attempts(mut self, attempts: u32) -> Result<Self> {
        if attempts == 0 {
            return Err(Error::invalid("backoff.attempts", attempts, "at least 1"));
        }
        self.attempts = Some(attempts);
        Ok(self)
    }

    /// The waits, one after the other. The iterator ends with the last attempt.
    #[must_use]
    pub fn delays<'a>(&self, entropy: &'a dyn Entropy) -> BackoffDelays<'a> {
        BackoffDelays { policy: *self, waits: 0, entropy }
    }

    /// The `n`-th wait, counted from 0, for those who count their failures themselves. The limit of
    /// attempts does not apply.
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
    /// 10 ms to 250 ms, doubling, half of each wait random, no limit of attempts.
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

/// The waits of a [`Backoff`].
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
