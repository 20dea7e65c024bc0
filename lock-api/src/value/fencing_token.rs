//! Fencing tokens.

use std::{fmt, num::NonZeroU64, str::FromStr};

use crate::Error;

/// A number that increases with every grant of a key.
///
/// A lease can expire while its holder is paused and unaware of it. To stay safe, the protected
/// resource remembers the greatest token it has seen, and rejects reads and writes with a smaller
/// one. If tokens can be equal, as with two backends, compare the lease ID as well.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct FencingToken(NonZeroU64);

impl FencingToken {
    /// The smallest token.
    pub(crate) const MIN: Self = Self(NonZeroU64::MIN);

    /// Creates a token, or returns `None` for 0, which means "never granted".
    #[must_use]
    pub const fn new(number: u64) -> Option<Self> {
        match NonZeroU64::new(number) {
            Some(number) => Some(Self(number)),
            None => None,
        }
    }

    /// Returns the number to send to the protected resource.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0.get()
    }
}

impl From<FencingToken> for u64 {
    fn from(token: FencingToken) -> Self {
        token.get()
    }
}

/// Converts the token for databases with signed integers, such as PostgreSQL's `bigint`.
impl TryFrom<FencingToken> for i64 {
    type Error = Error;

    /// ```
    /// # use leasehold::FencingToken;
    /// assert_eq!(i64::try_from(FencingToken::try_from(7)?)?, 7);
    /// assert!(i64::try_from(FencingToken::try_from(u64::MAX)?).is_err());
    /// # Ok::<(), leasehold::Error>(())
    /// ```
    fn try_from(token: FencingToken) -> Result<Self, Error> {
        let bound = || format!("at most {} in a signed integer", Self::MAX);
        Self::try_from(token.get()).map_err(|_| Error::invalid("token", token, bound()))
    }
}

impl TryFrom<u64> for FencingToken {
    type Error = Error;

    fn try_from(number: u64) -> Result<Self, Error> {
        Self::new(number).ok_or_else(|| Error::invalid("token", number, "at least 1"))
    }
}

/// Parses the [`Display`](fmt::Display) format.
impl FromStr for FencingToken {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match text.parse::<u64>() {
            Ok(number) => Self::try_from(number),
            Err(_) => Err(Error::invalid("token", text, "a whole number")),
        }
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FencingToken({})", self.0)
    }
}
