//! Lock modes and semaphore limits.

use std::{fmt, num::NonZeroU32};

use crate::Error;

/// Whether a lease is exclusive or shared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
pub enum Mode {
    /// The lease excludes all others, as for a mutex, a write lock or a leader.
    #[default]
    Exclusive,
    /// The lease coexists with other shared leases, as long as their total permits do not exceed
    /// the smallest of their limits. This is a semaphore, or a read lock with [`Limit::UNLIMITED`].
    Shared {
        /// The maximum number of permits that can be held at once.
        limit: Limit,
    },
}

impl Mode {
    /// The mode of a read lock, which is shared without a limit.
    pub const READ: Self = Self::Shared { limit: Limit::UNLIMITED };

    /// Returns `true` if this is [`Exclusive`](Self::Exclusive).
    #[must_use]
    pub const fn is_exclusive(self) -> bool {
        matches!(self, Self::Exclusive)
    }
}

/// The maximum number of a key's permits that can be held at once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct Limit(Option<NonZeroU32>);

impl Limit {
    /// No limit, as used by read locks.
    pub const UNLIMITED: Self = Self(None);

    /// Creates a limit of `permits`.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if `permits` is 0.
    pub fn new(permits: u32) -> Result<Self, Error> {
        match NonZeroU32::new(permits) {
            Some(permits) => Ok(Self(Some(permits))),
            None => Err(Error::invalid("limit", permits, "at least 1")),
        }
    }

    /// Returns the number of permits, or `None` if unlimited.
    #[must_use]
    pub fn get(self) -> Option<u32> {
        self.0.map(NonZeroU32::get)
    }

    /// Returns `true` if `permits` does not exceed the limit.
    #[must_use]
    pub fn allows(self, permits: u64) -> bool {
        self.0.is_none_or(|limit| permits <= u64::from(limit.get()))
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(limit) => fmt::Display::fmt(&limit, f),
            None => f.write_str("unlimited"),
        }
    }
}

impl fmt::Debug for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Limit({self})")
    }
}
