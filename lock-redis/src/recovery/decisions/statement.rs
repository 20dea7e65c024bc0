//! The contents of a heartbeat, and the reason for sending it.

use std::time::Duration;

use leasehold::Timestamp;

use crate::recovery::leases::Covered;

/// Why a heartbeat is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// Its time has come. Only this may shorten the entry, and reads the whole registry.
    Beat,
    /// For news: of this process's leases, or of the quarantine.
    Update,
    /// A caller is about to receive a lease with this ttl.
    Grant(Duration),
    /// The first one in an epoch of a process that has leases to reclaim.
    Announce,
}

/// What a heartbeat says of this process.
#[derive(Debug)]
pub(super) struct Statement {
    pub(super) reason: Reason,
    /// Whether it only brings further pieces after the heartbeat that had this reason.
    pub(super) is_sequel: bool,
    /// For how long to register it on a server alone, and where an old primary may go on.
    pub(super) term: Duration,
    pub(super) term_beside_replicas: Duration,
    /// The head of its manifest. Empty if it writes none.
    pub(super) head: String,
    /// The leases that the manifest covers, and whether it names them.
    pub(super) covers: Vec<Covered>,
    pub(super) names_leases: bool,
    /// The processes whose pieces it brings, each with the last one that the server has.
    pub(super) uploads: Vec<(String, u64)>,
}

/// A heartbeat on its way, with what was known when it was sent.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    pub(super) statement: Statement,
    pub(super) sent: Timestamp,
    /// The name under which the server records its epoch.
    pub(super) name: String,
    pub(super) failover: Option<u64>,
    /// Whether it asks for the registry or its summary.
    pub(super) reads_registry: bool,
}

impl Statement {
    /// Whether this is the first heartbeat for [`Reason::Beat`].
    pub(super) fn is_beat(&self) -> bool {
        self.reason == Reason::Beat && !self.is_sequel
    }
}
