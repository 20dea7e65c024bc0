//! The facts about a server that the checks use.
//!
//! [`Facts::read`] parses those that are in `INFO`, which is all that a new connection needs. The
//! preflight adds the others, from `CONFIG GET`, its own measurements and the client's settings.
//! Two methods also tell a connection how to deal with the server's eviction policy.

use std::time::Duration;

use crate::{config::Stores, info, timing::SHORTEST_QUARANTINE};

/// What the checks are based on. A fact is `None` if it could not be read, unless its comment gives
/// another meaning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    // From `INFO`:
    /// Identifies the server's process.
    pub(crate) run_id: Option<String>,
    /// Why this version of the server is not supported. `None` if it is.
    pub(crate) unsupported: Option<String>,
    pub(crate) is_sentinel: bool,
    pub(crate) is_cluster_node: bool,
    /// `None` if the server is not a replica.
    pub(crate) replica_mode: Option<ReplicaMode>,
    /// Whether an atomic slot migration can apply the writes of database 0 to another one.
    pub(crate) migration_mixes_databases: bool,
    /// The numbers of the databases that have keys.
    pub(crate) used_databases: Vec<i64>,
    /// Whether `INFO` shows `maxmemory 0`, under which the server evicts nothing.
    pub(crate) has_unlimited_memory: bool,
    pub(crate) maxmemory_policy: Option<String>,
    /// Whether the server writes an append-only file.
    pub(crate) aof_enabled: Option<bool>,
    pub(crate) connected_replicas: u32,
    /// Whether `min-replicas-to-write` is set. `INFO` does not show its value.
    pub(crate) has_min_replicas: bool,
    /// Whether that setting applies to scripts, which it does not on older servers.
    pub(crate) min_replicas_covers_scripts: bool,

    // From `CONFIG GET`:
    pub(crate) appendfsync: Option<String>,
    /// Whether the `save` setting schedules any snapshots.
    pub(crate) takes_snapshots: Option<bool>,
    pub(crate) min_replicas_to_write: Option<u32>,
    pub(crate) min_replicas_max_lag: Option<Duration>,

    // From the Sentinels or the Cluster:
    /// How many replicas the server's Sentinels list.
    pub(crate) listed_replicas: usize,
    /// Whether Sentinels monitor the server, and must confirm it before a client relies on a grant.
    pub(crate) sentinel_confirms: bool,
    /// How long the server must be unresponsive before Sentinel or the Cluster replaces it.
    pub(crate) failover_timeout: Option<Duration>,

    // Measured or tested by the client:
    /// A lower bound on the offset of the server's wall clock from ours.
    pub(crate) clock: Option<ClockOffset>,
    /// The shortest of several round trips.
    pub(crate) round_trip: Duration,
    pub(crate) knocks: Option<Knocks>,
    /// Whether the server is sharded behind one address, and the prefix does not keep all keys in
    /// one slot.
    pub(crate) sharded: bool,
    /// Whether the server's `INFO` lacks the ids that identify an epoch, so that the scripts store
    /// an id of their own.
    pub(crate) stored_epoch_id: bool,

    // From the client's settings:
    /// The number of the database that has the locks.
    pub(crate) database: i64,
    /// How long new locks wait at least after a loss of data. `None` if the quarantine is off.
    pub(crate) quarantine: Option<Duration>,
    /// The kind of data that the client stores on the server.
    pub(crate) stores: Stores,
}

/// How the server reacted to several *knocks*: test connections without a handshake, with which the
/// failure detector tells a slow server from a dead one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Knocks {
    /// Every knock has timed out.
    Ignored,
    /// `limit` is the slowest reaction that the failure detector accepts.
    Answered { fastest: Duration, limit: Duration },
}

/// How a replica handles writes from its own clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaMode {
    ReadOnly,
    /// The replica accepts writes. So it grants locks that its primary grants too, and loses them
    /// at the next synchronization.
    Writable,
    /// The replica accepts writes, and so does its primary: the two servers replicate each other,
    /// and the last write wins.
    Active,
}

/// How far the server's clock is from ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClockOffset {
    Ahead(Duration),
    Behind(Duration),
}

impl Facts {
    /// Reads the facts that are in `INFO`.
    pub(crate) fn read(info: &str) -> Self {
        let field = |name: &str| info::field(info, name);
        let replica_mode = match field("role") {
            Some("active-replica") => Some(ReplicaMode::Active),
            Some("slave") if field("slave_read_only") == Some("0") => Some(ReplicaMode::Writable),
            Some("slave") => Some(ReplicaMode::ReadOnly),
            _ => None,
        };
        let maxmemory: Option<u64> = field("maxmemory").and_then(|bytes| bytes.parse().ok());
        let redis_version = field("redis_version").and_then(parse_version);
        let valkey_version = field("valkey_version").and_then(parse_version);

        Self {
            run_id: field("run_id").map(str::to_owned),
            unsupported: info::check_supported(info).err().map(|error| error.to_string()),
            is_sentinel: info::mode(info) == Some("sentinel"),
            is_cluster_node: info::mode(info) == Some("cluster"),
            replica_mode,
            // Valkey has fixed this in 9.0.7 and 9.1.3.
            migration_mixes_databases: matches!(valkey_version, Some([9, 0, ..7] | [9, 1, ..3])),
            used_databases: info.lines().filter_map(database_number).collect(),
            has_unlimited_memory: maxmemory == Some(0),
            maxmemory_policy: field("maxmemory_policy").map(str::to_owned),
            aof_enabled: field("aof_enabled").map(|enabled| enabled == "1"),
            connected_replicas: connected_replicas(info),
            // The server shows this field only if a minimum is set.
            has_min_replicas: field("min_slaves_good_slaves").is_some(),
            min_replicas_covers_scripts: redis_version.is_some_and(|version| version >= [6, 2, 7]),
            ..Self::default()
        }
    }

    pub(super) const fn is_primary_with_replicas(&self) -> bool {
        self.replica_mode.is_none() && self.connected_replicas > 0
    }

    /// Whether new locks wait until every lost lease has ended. Any other quarantine can end after
    /// [`SHORTEST_QUARANTINE`].
    pub(super) fn has_full_quarantine(&self) -> bool {
        self.quarantine.is_some_and(|quarantine| quarantine > SHORTEST_QUARANTINE)
    }

    /// Whether records in use must be *pinned*, which means that they get no Redis TTL. A
    /// `volatile-*` policy evicts keys that have one, and an unknown policy may do so.
    pub(crate) fn needs_pinning(&self) -> bool {
        self.stores == Stores::Records
            && self.maxmemory_policy.as_ref().is_none_or(|policy| policy.starts_with("volatile-"))
    }

    /// Whether both configurations would evict the same keys.
    pub(crate) fn evicts_like(&self, other: &Self) -> bool {
        self.maxmemory_policy == other.maxmemory_policy
            && self.has_unlimited_memory == other.has_unlimited_memory
    }
}

/// The number of replicas, without backups and other tools that follow the server. `INFO` lists
/// those too, but with no port and no offset.
fn connected_replicas(info: &str) -> u32 {
    let followers: u32 =
        info::field(info, "connected_slaves").and_then(|count| count.parse().ok()).unwrap_or(0);
    let tools =
        info.lines().filter(|line| line.contains(",port=0,") && line.contains(",offset=0,"));
    followers.saturating_sub(tools.count().try_into().unwrap_or(0))
}

/// The number in a line of `INFO keyspace`.
fn database_number(line: &str) -> Option<i64> {
    line.strip_prefix("db")?.split_once(':')?.0.parse().ok()
}

/// Parses `major.minor.patch`.
fn parse_version(text: &str) -> Option<[u32; 3]> {
    let mut parts = text.split('.');
    let mut next_number = || parts.next()?.parse().ok();
    Some([next_number()?, next_number()?, next_number()?])
}

#[cfg(test)]
impl Facts {
    /// A server about which no check finds anything.
    pub(super) fn safe_server() -> Self {
        Self {
            maxmemory_policy: Some("noeviction".to_owned()),
            aof_enabled: Some(true),
            appendfsync: Some("always".to_owned()),
            takes_snapshots: Some(false),
            min_replicas_covers_scripts: true,
            quarantine: Some(Duration::from_secs(62)),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_tool_does_not_count_as_a_replica() {
        let info = "connected_slaves:2\r\n\
            slave0:ip=127.0.0.1,port=0,state=online,offset=0,lag=3\r\n\
            slave1:ip=127.0.0.1,port=6380,state=wait_bgsave,offset=0,lag=0\r\n";
        assert_eq!(Facts::read(info).connected_replicas, 1);
    }

    #[test]
    fn min_replicas_applies_to_scripts_since_redis_6_2_7() {
        for (info, applies) in [
            ("redis_version:6.2.6\r\n", false),
            ("redis_version:6.2.7\r\n", true),
            ("redis_version:7.0.0\r\n", true),
            ("redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:8.0.1\r\n", true),
        ] {
            assert_eq!(Facts::read(info).min_replicas_covers_scripts, applies, "{info}");
        }
    }
}
