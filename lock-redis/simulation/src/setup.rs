//! The Redis topologies that the simulation covers.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Setup {
    /// A standalone server.
    One,
    /// A primary and its replicas behind one address, as with a managed service.
    Address,
    Sentinels,
    Cluster,
    /// Three independent servers, of which a majority must grant each lease.
    Quorum,
}

impl Setup {
    /// Whether a majority decides which server is the primary.
    pub(crate) const fn has_majority(self) -> bool {
        matches!(self, Self::Sentinels | Self::Cluster)
    }
}
