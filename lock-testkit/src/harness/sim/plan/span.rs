//! Durations in fault plans.

use std::{fmt, time::Duration};

/// A duration, either fixed or relative to the run's TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Span {
    /// `300ms`: in whole nanoseconds, at most an hour.
    Time(Duration),
    /// `1.5 ttl`: in thousandths of the [run's TTL](crate::harness::Sim::ttl), at most 1000 TTLs.
    Ttls(u32),
}

impl Span {
    /// The empty span.
    pub(crate) const ZERO: Self = Self::Time(Duration::ZERO);
    /// The maximum of [`Span::Time`].
    pub(crate) const LONGEST: Duration = Duration::from_hours(1);
    /// The maximum of [`Span::Ttls`].
    pub(crate) const MOST_MILLIS: u32 = 1_000_000;

    /// Returns the duration of this span in a run with the given TTL.
    #[must_use]
    pub(crate) fn of(self, ttl: Duration) -> Duration {
        match self {
            Self::Time(time) => time,
            Self::Ttls(thousandths) => ttl.saturating_mul(thousandths) / 1_000,
        }
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Time(time) => {
                // Use the largest unit that loses no precision.
                let nanos = time.as_nanos();
                let units = [("s", 1_000_000_000), ("ms", 1_000_000), ("us", 1_000), ("ns", 1)];
                let fits = |(_, size): &&(&str, u128)| nanos.is_multiple_of(*size);
                let (unit, size) = units.iter().find(fits).unwrap_or(&("ns", 1));
                write!(f, "{}{unit}", nanos / size)
            }
            Self::Ttls(thousandths) => match (thousandths / 1_000, thousandths % 1_000) {
                (whole, 0) => write!(f, "{whole} ttl"),
                (whole, fraction) => {
                    let fraction = format!("{fraction:03}");
                    write!(f, "{whole}.{} ttl", fraction.trim_end_matches('0'))
                }
            },
        }
    }
}
