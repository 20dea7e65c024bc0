//! The contents of a heartbeat, and the reason for sending it.
//!
//! A heartbeat renews this process's entry in the server's registry, and publishes its *manifest*:
//! the list of its leases, as a head and numbered pieces. `heartbeat.rs` fills these types, and
//! `heartbeat_args.rs` encodes them.

use std::time::Duration;

use leasehold::{LeaseId, Timestamp};

use crate::recovery::leases::Listing;

/// Why a heartbeat is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The periodic heartbeat. Only this one may shorten the registry entry, and reads the whole
    /// registry.
    Periodic,
    /// Publishes a change of this process's leases, or polls the quarantine.
    Update,
    /// A caller is about to rely on a lease with this TTL. Only the leases that callers wait for
    /// are added to the manifest. The TTL is zero if the registry entry need not get longer.
    Grant(Duration),
    /// The first heartbeat in an epoch, from a process that has leases to reclaim.
    Announce,
}

impl Reason {
    /// Whether the heartbeat's manifest is drafted from all leases.
    pub(super) const fn writes_whole_manifest(self) -> bool {
        matches!(self, Self::Periodic | Self::Update)
    }
}

/// The TTLs that a heartbeat offers for this process's registry entry. The server picks one.
#[derive(Clone, Copy, Debug)]
pub(super) struct EntryTtl {
    /// For a server that is open and shows no replica.
    pub(super) alone: Duration,
    /// For any other, where a replaced primary may keep serving.
    pub(super) with_replicas: Duration,
}

/// The data that a heartbeat publishes about this process.
#[derive(Debug)]
pub(super) struct HeartbeatPayload {
    pub(super) reason: Reason,
    /// Whether this is a follow-up heartbeat, which only uploads more pieces.
    pub(super) is_follow_up: bool,
    pub(super) entry_ttl: EntryTtl,
    /// The head of the process's manifest, if it publishes one.
    pub(super) head: Option<String>,
    /// The leases that were listed or found up to date when the manifest was drafted.
    pub(super) listings: Vec<Listing>,
    /// The revoked leases that this manifest is the first to omit.
    pub(super) omitted_revoked: Vec<LeaseId>,
    /// The processes whose pieces are uploaded, each with the last piece that the server has.
    pub(super) uploads: Vec<(String, u64)>,
}

/// A heartbeat in flight, with the state at the time of sending.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    pub(super) payload: HeartbeatPayload,
    pub(super) sent: Timestamp,
    /// The Redis key that stores the epoch's state.
    pub(super) epoch_key: String,
    /// The number of the latest failover, according to the Sentinels or the Cluster.
    pub(super) failover: Option<u64>,
    /// Whether it asks for the registry or its summary.
    pub(super) reads_registry: bool,
}

impl HeartbeatPayload {
    /// Whether this is a periodic heartbeat, and not one of its follow-ups.
    pub(super) fn is_periodic(&self) -> bool {
        self.reason == Reason::Periodic && !self.is_follow_up
    }
}
