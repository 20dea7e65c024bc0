//! [`RegistrationSettings`]: what never changes about this process's registration at a server.

use std::time::Duration;

use super::confirmation::Setup;
use crate::config::Stores;

/// The fixed settings of the registration at a server.
#[derive(Debug)]
pub(crate) struct RegistrationSettings {
    /// The number of the server's shard. It is 0 outside of a Cluster.
    pub(crate) shard: usize,
    pub(crate) setup: Setup,
    /// The name of this process in the registry: a random id, and its description as a holder.
    pub(crate) name: String,
    /// How long the quarantine of a new epoch lasts at least.
    pub(crate) min_quarantine: Duration,
    /// How long a replaced primary may keep serving after a failover.
    pub(crate) failover_margin: Duration,
    /// Whether this process writes manifests. With the setting `full_quarantine` it does not, since
    /// a new epoch then stays closed until every lease has expired.
    pub(crate) publishes_manifest: bool,
    pub(crate) stores: Stores,
    /// The prefix of the numbered pub/sub channels on which changes of the registry are published.
    pub(crate) entry_channel_prefix: String,
    /// The number of the last of those channels to which this process subscribes.
    pub(crate) last_entry_channel: u32,
    /// Whether this process only sends queries, and so must not open an epoch.
    pub(crate) only_queries: bool,
}
