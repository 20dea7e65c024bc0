//! The number that protects the resource.

use std::{fmt, num::NonZeroU64, str::FromStr};

use crate::Error;

/// A number per key that only grows: every grant of a key carries a greater one than all before.
///
/// A lease can end while its holder is paused and does not know it. What protects the data then is
/// the *resource*: it remembers the greatest token it has seen and refuses a smaller one, on read
/// and on write. Where tokens of two backends or two shared leases can be equal, compare the lease
/// id too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct FencingToken(NonZeroU64);

impl FencingToken {
    /// The least token there is.
    pub(crate) const LEAST: Self = Self(NonZeroU64::MIN);

    /// The token with this number; `None` for 0, which means "never granted".
    #[must_use]
    pub const fn new(number: u64) -> Option<Self> {
        match NonZeroU64::new(number) {
            Some(number) => Some(Self(number)),
            None => None,
        }
    }

    /// The number, to send along to the resource.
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

/// For a database whose integers are signed, such as PostgreSQL's `bigint`.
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

/// Reads what [`Display`](fmt::Display) writes.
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
