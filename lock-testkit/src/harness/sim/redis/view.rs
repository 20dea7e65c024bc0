//! A read-only view of the servers, for an oracle that checks them after every event. Servers are
//! identified by index.

use std::{collections::BTreeSet, fmt::Debug, time::Duration};

use leasehold::Timestamp;
use leasehold_redis::RedisConfig;

use super::{
    datacenter::Datacenter,
    network::Host,
    process::{Bytes, Data, Effects, Reply, slot},
    records::{self, StoredLease},
    setup::Topology,
};

/// The longest round trip under which the manual's first promise holds.
const PROMPT_ROUND_TRIP: Duration = Duration::from_millis(50);

/// Inspects the servers after each event.
pub trait Observer: Debug + Send + Sync {
    /// Called right after `event`. No client code runs during the call.
    fn observe(&self, event: &Event<'_>, view: &View<'_>);

    /// Called with the configuration of each backend that a new client process creates.
    fn configure(&self, _client: u32, _config: &RedisConfig) {}
}

/// Something that happened to the servers.
#[derive(Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Event<'a> {
    /// Time has passed, or a fault has begun or ended.
    Tick,
    /// A server has run a client's command, which changed the keys in `written`.
    Ran {
        server: usize,
        connection: u64,
        client: u32,
        words: &'a [Bytes],
        reply: &'a Reply,
        written: &'a BTreeSet<Bytes>,
    },
    /// A fault has rejected one script of this client.
    Refused { client: u32 },
    /// A client has opened a connection to a server or a Sentinel.
    Dialed { client: u32, is_knock: bool },
    /// A server has closed its end of a connection.
    Closed { server: usize, connection: u64 },
    /// A fault has reset a connection of this client.
    Reset { client: u32 },
    /// The open connections of this client now drop all data silently.
    Muted { client: u32 },
    /// A server has a new process.
    Started { server: usize },
    /// A server's process has stopped. It keeps its data as of `kept_until`.
    Stopped { server: usize, kept_until: Timestamp, silently: bool },
    /// A server has lost all its data, but keeps running.
    Flushed { server: usize },
    /// A server's script cache has been flushed.
    ScriptsFlushed { server: usize },
    /// A replica has taken over, with the data that its primary had at `kept_until`.
    Promoted { old: usize, new: usize, kept_until: Timestamp },
    /// An old primary has become a replica.
    Demoted { server: usize },
    /// A slot migration has begun, or has moved keys.
    Migrates,
}

/// The servers at one instant.
#[derive(Debug)]
pub struct View<'a>(pub(super) &'a Datacenter);

impl View<'_> {
    /// The true time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.0.now()
    }

    /// A server's wall-clock time, in µs.
    #[must_use]
    pub fn wall_time(&self, server: usize) -> u64 {
        self.0.wall_time(server)
    }

    /// The current primary of each shard. Each server of a quorum is a shard.
    pub fn primaries(&self) -> impl Iterator<Item = usize> {
        self.0.layout.shards.iter().map(|members| members[0])
    }

    /// The shard of a server.
    #[must_use]
    pub fn shard(&self, server: usize) -> usize {
        self.0.servers[server].shard
    }

    /// The current primaries that are responsible for a key. There is none while its slot migrates.
    pub fn owners(&self, name: &[u8]) -> impl Iterator<Item = usize> {
        let Datacenter { layout, setup, .. } = self.0;
        let slot = (setup.topology == Topology::Cluster).then(|| slot(name));
        self.primaries().filter(move |server| {
            slot.is_none_or(|slot| {
                layout.shard_of(slot) == self.shard(*server)
                    && !layout.migrating.contains_key(&slot)
            })
        })
    }

    /// Whether any slot is migrating.
    #[must_use]
    pub fn is_migrating(&self) -> bool {
        !self.0.layout.migrating.is_empty()
    }

    /// Whether a server's process exists, even if it is frozen.
    #[must_use]
    pub fn is_up(&self, server: usize) -> bool {
        self.0.servers[server].state.is_up
    }

    /// Whether a server is up, and would run scripts for the keys that it has.
    #[must_use]
    pub fn serves(&self, server: usize) -> bool {
        let process = &self.0.servers[server].process;
        self.is_up(server)
            && process.cluster.as_ref().is_none_or(|membership| membership.is_ok)
            && !self.0.lacks_replicas(server)
    }

    /// What a server has stored.
    #[must_use]
    pub fn data(&self, server: usize) -> &Data {
        &self.0.servers[server].process.data
    }

    /// The `run_id` and the `master_replid` of a server.
    #[must_use]
    pub fn ids(&self, server: usize) -> [&str; 2] {
        let server = &self.0.servers[server];
        [&server.process.run_id, &server.replication_id]
    }

    /// A section of `INFO`, as of the server's last command.
    #[must_use]
    pub fn info(&self, server: usize, section: &str) -> String {
        self.0.servers[server].process.info(section)
    }

    /// The side effects of a server's last command, other than its writes.
    #[must_use]
    pub fn effects(&self, server: usize) -> &Effects {
        &self.0.servers[server].process.effects
    }

    /// Whether a server has recorded that its current epoch is open.
    #[must_use]
    pub fn is_open(&self, server: usize) -> bool {
        let data = self.data(server);
        let epoch_id = self.ids(server).map(|id| &id[..12]).concat();
        let mut epoch_keys =
            data.iter(0).map(|(name, _)| name).filter(|name| records::is_epoch_key(name));
        self.is_up(server)
            && epoch_keys.any(|key| records::open_epoch(data, key, 0) == Some(&epoch_id))
    }

    /// The live leases that a server has in a lock record or plain key.
    #[must_use]
    pub fn leases(&self, server: usize, name: &[u8]) -> Vec<StoredLease<'_>> {
        records::leases(self.data(server), name, self.wall_time(server))
    }

    /// Whether any server still acts as a primary although it has been replaced.
    #[must_use]
    pub fn has_old_primary(&self) -> bool {
        (0..self.0.servers.len()).any(|server| self.0.is_old_primary(server))
    }

    /// How many connections a client has open, to all servers and Sentinels.
    #[must_use]
    pub fn connections_of(&self, client: u32) -> usize {
        let open = self.0.connections.values().filter(|connection| connection.ended.is_none());
        open.filter(|connection| connection.client == client).count()
    }

    /// Whether a client reaches the current primaries and the Sentinels without added delay.
    #[must_use]
    pub fn is_in_contact(&self, client: u32) -> bool {
        let sentinels = (0..self.0.sentinels.len()).map(Host::Sentinel);
        let hosts = self.primaries().map(Host::Server).chain(sentinels);
        self.all_respond_within(self.0.network.latency * 2, client, hosts)
    }

    /// Whether every running server and Sentinel would answer a new connection promptly.
    #[must_use]
    pub fn reaches_all(&self, client: u32) -> bool {
        self.all_respond_within(PROMPT_ROUND_TRIP, client, self.0.hosts())
    }

    /// Whether no round trip to these hosts takes longer than `limit`. A process that is down
    /// delays nobody, even if its host is silent.
    fn all_respond_within(
        &self,
        limit: Duration,
        client: u32,
        hosts: impl Iterator<Item = Host>,
    ) -> bool {
        let datacenter = self.0;
        let one_way = datacenter.network.latency + datacenter.network.added_delay(client);
        let holds = datacenter.delayed_until.iter().filter(|((delayed, _), _)| *delayed == client);
        let round_trip = one_way * 2 + holds.map(|(_, until)| until.since(datacenter.now())).sum();

        let responds = |host| {
            let state = datacenter.state(host);
            // A command of each other connection may come first.
            let others =
                datacenter.connections.values().take_while(|_| !state.command_time.is_zero());
            let queueing =
                others.filter(|other| other.host == host).map(|_| state.command_time).sum();
            datacenter.network.is_connected(Host::Client(client), host)
                && state.freezes + state.throttles + state.write_pauses + state.auth_failures == 0
                && round_trip + state.command_time + queueing <= limit
        };
        round_trip <= limit
            && hosts.filter(|host| !datacenter.network.powered_off.contains(host)).all(responds)
    }
}
