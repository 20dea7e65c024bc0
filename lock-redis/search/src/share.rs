//! How much of a key a lease takes.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Share {
    All,
    Read,
    Permits(u32),
}

impl Share {
    pub(crate) const fn permits(self) -> u32 {
        match self {
            Self::All => 0,
            Self::Read => 1,
            Self::Permits(permits) => permits,
        }
    }

    pub(crate) fn excludes(self, other: Self) -> bool {
        self == Self::All || other == Self::All
    }
}
