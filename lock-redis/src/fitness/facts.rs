//! The facts about a server that the checks use.

use std::time::Duration;

use crate::{config::Stores, info};

/// What the checks are based on. A fact is `None` if it could not be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    /// The `run_id` of the server's process.
    pub(crate) process: Option<String>,
    /// Why this version of the server is not supported.
    pub(crate) unsupported: Option<String>,
    pub(crate) sentinel: bool,
    pub(crate) cluster: bool,
    /// Whether an atomic slot migration can apply the writes of database 0 to another one.
    pub(crate) migration_mixes_databases: bool,
    /// The number of the database that has the locks, and of all databases that have keys.
    pub(crate) database: i64,
    pub(crate) used_databases: Vec<i64>,
    /// Whether the server is sharded behind one address, and the prefix does not keep all keys in
    /// one slot.
    pub(crate) sharded: bool,
    pub(crate) replica: Option<Replica>,
    pub(crate) maxmemory: Option<u64>,
    pub(crate) maxmemory_policy: Option<String>,
    pub(crate) aof_enabled: Option<bool>,
    /// How often the append-only file is synced; needs `CONFIG GET`.
    pub(crate) append_sync: Option<String>,
    /// When snapshots are taken, empty for never; needs `CONFIG GET`.
    pub(crate) snapshots: Option<String>,
    pub(crate) replicas: u32,
    /// Whether `min-replicas-to-write` is set.
    pub(crate) min_replicas: bool,
    /// The value of `min-replicas-to-write`; needs `CONFIG GET`.
    pub(crate) needed_replicas: Option<u32>,
    /// How many replicas its Sentinels list.
    pub(crate) listed_replicas: usize,
    /// Whether `min-replicas-to-write` applies to scripts, which it does not on older servers.
    pub(crate) scripts_need_replicas: bool,
    /// The value of `min-replicas-max-lag`; needs `CONFIG GET`.
    pub(crate) max_lag: Option<Duration>,
    /// Whether Sentinels monitor the server, and must confirm it before a client relies on a grant.
    pub(crate) sentinel_confirms: bool,
    /// How long the server must be unresponsive before Sentinel or the Cluster replaces it.
    pub(crate) failover_timeout: Option<Duration>,
    /// A lower bound on the offset of the server's wall clock from ours.
    pub(crate) clock: Option<Offset>,
    /// How long a quarantine lasts at least. `None` without quarantine.
    pub(crate) quarantine: Option<Duration>,
    /// The shortest of several round trips.
    pub(crate) round_trip: Duration,
    /// Whether every knock has timed out.
    pub(crate) ignores_knocks: bool,
    /// The fastest reaction to a knock, or zero if there was none.
    pub(crate) knock_reaction: Duration,
    /// The slowest reaction that the failure detector accepts.
    pub(crate) knock_limit: Duration,
    /// The kind of data that the client stores on the server.
    pub(crate) stores: Stores,
    /// Whether the epoch id is a stored value, because `INFO` does not show it.
    pub(crate) stored_epoch_id: bool,
}

/// How a replica handles writes from its own clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replica {
    ReadOnly,
    /// The replica accepts writes. So it grants locks that its primary grants too, and loses them
    /// at the next synchronization.
    Writable,
    /// The replica accepts writes, and so does its primary: the two servers replicate each other,
    /// and the last write wins.
    Active,
}

/// How far apart two clocks are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Offset {
    Ahead(Duration),
    Behind(Duration),
}

impl Facts {
    /// Reads the facts that are in `INFO`.
    pub(crate) fn read(info: &str) -> Self {
        let field = |name: &str| info::field(info, name);
        let replica = match field("role") {
            Some("active-replica") => Some(Replica::Active),
            Some("slave") if field("slave_read_only") == Some("0") => Some(Replica::Writable),
            Some("slave") => Some(Replica::ReadOnly),
            _ => None,
        };
        let connected: u32 =
            field("connected_slaves").and_then(|count| count.parse().ok()).unwrap_or(0);
        // A backup, or a tool that follows the server, is listed too. It has no port and no offset.
        let is_tool = |line: &&str| line.contains(",port=0,") && line.contains(",offset=0,");

        Self {
            process: field("run_id").map(str::to_owned),
            unsupported: info::check_server(info).err().map(|error| error.to_string()),
            sentinel: info::mode(info) == Some("sentinel"),
            cluster: info::mode(info) == Some("cluster"),
            migration_mixes_databases: matches!(
                field("valkey_version").and_then(version),
                Some([9, 0, ..7] | [9, 1, ..3])
            ),
            used_databases: info.lines().filter_map(database_number).collect(),
            replica,
            maxmemory: field("maxmemory").and_then(|bytes| bytes.parse().ok()),
            maxmemory_policy: field("maxmemory_policy").map(str::to_owned),
            aof_enabled: field("aof_enabled").map(|enabled| enabled == "1"),
            replicas: connected
                .saturating_sub(info.lines().filter(is_tool).count().try_into().unwrap_or(0)),
            // The server shows this field only if a minimum is set.
            min_replicas: field("min_slaves_good_slaves").is_some(),
            scripts_need_replicas: field("redis_version").and_then(version) >= Some([6, 2, 7]),
            ..Self::default()
        }
    }

    /// Whether records in use must have no Redis TTL, because the server may evict keys with one.
    pub(crate) fn needs_pinning(&self) -> bool {
        self.stores == Stores::Records
            && self.maxmemory_policy.as_ref().is_none_or(|policy| policy.starts_with("volatile-"))
    }

    /// Whether both configurations would evict the same keys.
    pub(crate) fn evicts_like(&self, other: &Self) -> bool {
        self.maxmemory_policy == other.maxmemory_policy
            && (self.maxmemory == Some(0)) == (other.maxmemory == Some(0))
    }
}

/// The number in a line of `INFO keyspace`.
fn database_number(line: &str) -> Option<i64> {
    line.strip_prefix("db")?.split_once(':')?.0.parse().ok()
}

fn version(text: &str) -> Option<[u32; 3]> {
    let mut parts = text.split('.').map(|part| part.parse().ok());
    Some([parts.next()??, parts.next()??, parts.next()??])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_tool_does_not_count_as_a_replica() {
        let info = "connected_slaves:2\r\n\
            slave0:ip=127.0.0.1,port=0,state=online,offset=0,lag=3\r\n\
            slave1:ip=127.0.0.1,port=6380,state=wait_bgsave,offset=0,lag=0\r\n";
        assert_eq!(Facts::read(info).replicas, 1);
    }

    #[test]
    fn min_replicas_applies_to_scripts_since_redis_6_2_7() {
        for (info, applies) in [
            ("redis_version:6.2.6\r\n", false),
            ("redis_version:6.2.7\r\n", true),
            ("redis_version:7.0.0\r\n", true),
            ("redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:8.0.1\r\n", true),
        ] {
            assert_eq!(Facts::read(info).scripts_need_replicas, applies, "{info}");
        }
    }
}
