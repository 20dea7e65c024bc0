//! The Redis keys and pub/sub channels that belong to a whole server, rather than to one lock key.
//!
//! The stored names, such as `here` for the registry, are part of the format and can't change. In a
//! Cluster, each node has its own set of these keys. They end in a hash tag, which is a number
//! chosen to put them on that node.

use super::{Keyspace, Layout};

impl Keyspace {
    /// Returns a copy whose per-server names have `number` as their hash tag.
    pub(crate) fn on_node(&self, number: usize) -> Self {
        Self { node_tag: Some(format!("{{{number}}}")), ..self.clone() }
    }

    /// Whether this is the keyspace of one node of a Cluster.
    pub(crate) fn is_on_node(&self) -> bool {
        self.node_tag.is_some()
    }

    fn server_name(&self, name: &str) -> String {
        [&self.prefix, ":", name, self.node_tag.as_deref().unwrap_or_default()].concat()
    }

    /// The key that holds the server's epoch, and whether new locks are granted.
    pub(crate) fn epoch(&self) -> String {
        self.server_name("life")
    }

    /// The key of the epoch id, on a server whose `INFO` shows none.
    pub(crate) fn stored_epoch_id(&self) -> String {
        self.server_name("mark")
    }

    /// The key of the registry, which has the processes that may hold leases.
    pub(crate) fn registry(&self) -> String {
        self.server_name("here")
    }

    /// The key of the manifests, which list the leases of the registered processes.
    pub(crate) fn manifests(&self) -> String {
        self.server_name("notes")
    }

    /// The key of the set with the expiry times of manifest pieces and revocations.
    pub(crate) fn manifest_expiries(&self) -> String {
        self.server_name("notes:ends")
    }

    /// The `KEYS` of the heartbeat script. See `scripts/heartbeat/arguments.lua`.
    pub(crate) fn heartbeat_keys(&self) -> Vec<String> {
        let awaited_processes = self.server_name("awaited");
        let manifest_head_expiries = self.server_name("noted");
        vec![
            self.epoch(),
            self.registry(),
            awaited_processes,
            self.manifests(),
            manifest_head_expiries,
            self.manifest_expiries(),
        ]
    }

    /// An unused key, for checks that change nothing.
    pub(crate) fn probe(&self) -> String {
        self.server_name("probe")
    }

    /// Two more unused keys. They are in different slots unless the prefix is a hash tag.
    pub(crate) fn cross_slot_probes(&self) -> [String; 2] {
        ["probe:1", "probe:2"].map(|name| self.server_name(name))
    }

    /// The channel on which scripts notify one process.
    pub(crate) fn process(&self, process: &str) -> String {
        self.server_name(&["process:", process].concat())
    }

    /// The channel on which the heartbeat script notifies all processes of a new epoch.
    pub(crate) fn epoch_channel(&self) -> String {
        format!("{}:epoch", self.prefix)
    }

    /// The common start of the channels that announce registry entries. It includes the database,
    /// because all databases of a server share their channels.
    pub(crate) fn entry_channels(&self, database: i64) -> String {
        format!("{}:entries:{database}:", self.prefix)
    }

    /// The name from which the scripts derive the channels for revocations.
    pub(crate) fn revocations(&self) -> String {
        format!("{}:revoked", self.prefix)
    }

    /// The channel on which this keyspace's scripts announce revocations:
    ///
    /// - `<prefix>:revoked:keys`, whose messages may name the lock key, for records and in a
    ///   Cluster.
    /// - `<prefix>:revoked`, whose messages have only the lease id, for plain keys elsewhere.
    pub(crate) fn revocation_channel(&self, is_cluster: bool) -> String {
        match self.layout {
            Layout::Plain if !is_cluster => self.revocations(),
            Layout::Plain | Layout::Records => self.revocations() + ":keys",
        }
    }
}
