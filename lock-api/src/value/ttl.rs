//! A lease's time to live.

use std::{fmt, str::FromStr, time::Duration};

use crate::Error;

/// A lease's time to live (TTL) after a grant or extension, measured on the backend's clock.
///
/// A TTL is between [`Ttl::MIN`] and [`Ttl::MAX`]. It is rounded up to whole microseconds, so a
/// lease is never shorter than requested.
///
/// ```
/// use std::time::Duration;
/// use leasehold::Ttl;
///
/// assert_eq!(Ttl::new(Duration::from_secs(30))?.get(), Duration::from_secs(30));
/// let refused = Ttl::new(Duration::ZERO).unwrap_err();
/// assert_eq!(refused.to_string(), "invalid ttl: must be at least 1ms, value=`0ns`");
/// # Ok::<(), leasehold::Error>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ttl(Duration);

impl Ttl {
    /// The minimum TTL, one millisecond.
    pub const MIN: Self = Self(Duration::from_millis(1));
    /// The maximum TTL, 30 days. A [`Config`](crate::Config) or a backend may set a lower maximum.
    pub const MAX: Self = Self(Duration::from_secs(30 * 24 * 60 * 60));

    /// Validates `ttl` and rounds it up to a whole microsecond.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) unless `ttl` is between [`MIN`](Self::MIN)
    /// and [`MAX`](Self::MAX).
    pub fn new(ttl: Duration) -> Result<Self, Error> {
        Self::named("ttl", ttl)
    }

    /// Like [`new`](Self::new), but the error names `field`.
    pub(crate) fn named(field: &'static str, ttl: Duration) -> Result<Self, Error> {
        if ttl < Self::MIN.0 {
            return Err(Error::invalid(field, format_args!("{ttl:?}"), "at least 1ms"));
        }
        if ttl > Self::MAX.0 {
            return Err(Error::invalid(field, format_args!("{ttl:?}"), "at most 30 days"));
        }

        Ok(Self(Duration::new(ttl.as_secs(), ttl.subsec_nanos().next_multiple_of(1_000))))
    }

    /// The ttl nearest to `ttl` within the bounds.
    pub(crate) fn saturating(ttl: Duration) -> Self {
        Self::new(ttl.clamp(Self::MIN.0, Self::MAX.0)).unwrap_or(Self::MAX)
    }

    /// Returns the TTL as a `Duration`.
    #[must_use]
    pub const fn get(self) -> Duration {
        self.0
    }

    /// Returns the TTL in microseconds.
    #[must_use]
    pub fn as_micros(self) -> u64 {
        self.0.as_secs() * 1_000_000 + u64::from(self.0.subsec_micros())
    }
}

impl TryFrom<Duration> for Ttl {
    type Error = Error;

    fn try_from(ttl: Duration) -> Result<Self, Error> {
        Self::new(ttl)
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for Ttl {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        crate::time::as_text::serialize(&self.0, serializer)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Ttl {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let ttl = crate::time::as_text::deserialize(deserializer)?;
        Self::new(ttl).map_err(serde::de::Error::custom)
    }
}

/// Parses the same duration syntax as the configuration, such as `30s` or `1m 30s`.
impl FromStr for Ttl {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let parsed = crate::setting::parse_field(Some("ttl"), text);
        Self::new(parsed.map_err(|bound| Error::invalid("ttl", text, bound))?)
    }
}

impl From<Ttl> for Duration {
    fn from(ttl: Ttl) -> Self {
        ttl.0
    }
}

impl fmt::Display for Ttl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

impl fmt::Debug for Ttl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ttl({:?})", self.0)
    }
}
