//! How far two clocks may drift apart while a lease lasts.

use std::time::Duration;

use crate::{Error, Result, Timestamp, Ttl};

/// The safety margin that is subtracted from a lease's TTL to get its validity.
///
/// It consists of a fraction of the TTL, for clocks that run at different rates, and a fixed amount
/// for rounding. Redlock calls this the clock drift factor. As in most libraries, the default is 1%
/// plus 2 ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DriftAllowance {
    rate_ppm: u32,
    fixed: Duration,
}

impl DriftAllowance {
    pub(crate) const DEFAULT_RATE_PPM: u32 = 10_000;
    pub(crate) const DEFAULT_FIXED: Duration = Duration::from_millis(2);

    /// No allowance, for a backend that shares its clock with the holders.
    pub const NONE: Self = Self { rate_ppm: 0, fixed: Duration::ZERO };

    /// Creates an allowance of `rate_ppm` millionths of the TTL plus `fixed`.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if `rate_ppm` is 500,000 (half the TTL) or
    /// more.
    pub fn new(rate_ppm: u32, fixed: Duration) -> Result<Self> {
        if rate_ppm >= 500_000 {
            return Err(Error::invalid("drift_rate_ppm", rate_ppm, "below 500000"));
        }
        Ok(Self { rate_ppm, fixed })
    }

    pub(crate) const fn rate_ppm(self) -> u32 {
        self.rate_ppm
    }

    pub(crate) const fn fixed(self) -> Duration {
        self.fixed
    }

    /// Returns the allowance for the given TTL.
    #[must_use]
    pub fn of(self, ttl: Ttl) -> Duration {
        Duration::from_nanos(self.proportional_nanos(ttl)).saturating_add(self.fixed)
    }

    /// The part that grows with the ttl, in ns.
    fn proportional_nanos(self, ttl: Ttl) -> u64 {
        // This can't overflow: half of the longest ttl, 30 days, is far below the limit of 64 bits.
        ttl.as_micros() * u64::from(self.rate_ppm) / 1_000
    }

    fn validity_nanos(self, ttl: Ttl) -> u64 {
        let fixed = u64::try_from(self.fixed.as_nanos()).unwrap_or(u64::MAX);
        (ttl.as_micros() * 1_000 - self.proportional_nanos(ttl)).saturating_sub(fixed)
    }

    /// What is left of this ttl: how long a holder can rely on its lease.
    pub(crate) fn validity(self, ttl: Ttl) -> Duration {
        Duration::from_nanos(self.validity_nanos(ttl))
    }

    /// Returns the end of validity for a lease that was granted or extended no earlier than
    /// `since`.
    #[must_use]
    pub fn valid_until(self, since: Timestamp, ttl: Ttl) -> Timestamp {
        Timestamp::from_nanos(since.as_nanos().saturating_add(self.validity_nanos(ttl)))
    }
}

impl Default for DriftAllowance {
    fn default() -> Self {
        Self { rate_ppm: Self::DEFAULT_RATE_PPM, fixed: Self::DEFAULT_FIXED }
    }
}
