//! How much of a key a lease takes.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Share {
    /// An exclusive lock.
    All,
    Read,
    Permits(u32),
}

impl Share {
    /// The permits that a server stores for the lease. Zero stands for an exclusive lock.
    pub(crate) const fn permits(self) -> u32 {
        match self {
            Self::All => 0,
            Self::Read => 1,
            Self::Permits(permits) => permits,
        }
    }

    /// Whether the two conflict regardless of any limit.
    pub(crate) fn excludes(self, other: Self) -> bool {
        self == Self::All || other == Self::All
    }
}
