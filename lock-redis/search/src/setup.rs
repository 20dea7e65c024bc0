//! The ways in which servers can be set up.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Setup {
    One,
    Address,
    Sentinels,
    Cluster,
    Quorum,
}

impl Setup {
    /// Whether a majority decides which server is the primary.
    pub(crate) const fn has_majority(self) -> bool {
        matches!(self, Self::Sentinels | Self::Cluster)
    }
}
