//! The contents of a heartbeat, and the reason for sending it.
//!
//! A heartbeat renews this process's entry in the server's registry, and publishes its *manifest*:
//! the list of its leases, as a head and numbered pieces. `heartbeat.rs` fills these types, and
//! `heartbeat_args.rs` encodes them.

use std::time::Duration;

use leasehold::{LeaseId, Timestamp};

use crate::{recovery::leases::Listing, reply::IncompleteManifest};

/// Why a heartbeat is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The periodic heartbeat. Only this one may shorten the registry entry, and reads the whole
    /// registry.
    Periodic,
    /// Publishes a change of this process's leases, or polls the quarantine.
    Update,
    /// A caller is about to rely on a lease with this TTL. Only the leases that callers wait for
    /// are added to the manifest.
    Grant(Duration),
    /// Like `Grant`, but with no new TTL to register: an operation only waits for a downgrade to be
    /// published, or for the primary to be confirmed.
    Operation,
    /// The first heartbeat in an epoch, from a process that has leases to reclaim.
    Announce,
}

impl Reason {
    /// Whether the heartbeat's manifest is drafted from all leases.
    pub(super) const fn writes_whole_manifest(self) -> bool {
        matches!(self, Self::Periodic | Self::Update)
    }

    /// The reason for a *follow-up*, which only uploads more pieces. That must not shorten the
    /// entry or read the registry again.
    pub(super) const fn for_follow_up(self) -> Self {
        match self {
            Self::Periodic => Self::Update,
            other => other,
        }
    }
}

/// The TTLs that a heartbeat offers for this process's registry entry. The server picks one.
/// It takes zero as a request for no entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct EntryTtl {
    /// For a server that is open and shows no replica.
    pub(super) without_replicas: Duration,
    /// For any other, where a replaced primary may keep serving.
    pub(super) with_replicas: Duration,
}

/// The data that a heartbeat publishes about this process.
#[derive(Debug)]
pub(super) struct HeartbeatPayload {
    pub(super) reason: Reason,
    pub(super) entry_ttl: EntryTtl,
    /// The head of the process's manifest, if it publishes one.
    pub(super) head: Option<String>,
    /// The manifests whose missing pieces are sent.
    pub(super) uploads: Vec<IncompleteManifest>,
    pub(super) unsent_notes: ManifestNotes,
}

/// What to record locally once the server has stored the manifest.
#[derive(Debug, Default)]
pub(super) struct ManifestNotes {
    /// The leases that were listed or found up to date when the manifest was drafted.
    pub(super) listings: Vec<Listing>,
    /// The revoked leases that this manifest is the first to omit.
    pub(super) omitted_revoked: Vec<LeaseId>,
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
