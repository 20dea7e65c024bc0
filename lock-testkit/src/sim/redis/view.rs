//! What an observer of the servers sees. Servers are named by their indices.

use std::{collections::BTreeSet, fmt::Debug, time::Duration};

use leasehold::Timestamp;
use leasehold_redis::RedisConfig;

use super::{
    network::Host,
    process::{Bytes, Data, Effects, Reply, slot},
    setup::Topology,
    site::Site,
    stored::{self, StoredLease},
};

/// The longest round trip that the first promise allows, as the manual gives it.
const PROMPT_ROUND_TRIP: Duration = Duration::from_millis(50);

/// Looks at the servers after each of their steps.
pub trait Observer: Debug + Send + Sync {
    /// Called when this has just happened. No client's code runs meanwhile.
    fn observe(&self, event: &Event<'_>, view: &View<'_>);

    /// Called with the settings by which a new process of this client reaches a server.
    fn configure(&self, _client: u32, _config: &RedisConfig) {}
}

/// A step of the servers.
#[derive(Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Event<'a> {
    /// Time has passed, or a fault has begun or ended.
    Tick,
    /// A server has run a command of a client, which has changed the names in `written`.
    Ran {
        server: usize,
        connection: u64,
        client: u32,
        words: &'a [Bytes],
        reply: &'a Reply,
        written: &'a BTreeSet<Bytes>,
    },
    /// A fault has refused one script of this client.
    Refused { client: u32 },
    /// A client has opened a connection to a server or a Sentinel.
    Dialed { client: u32, is_knock: bool },
    /// A server has closed its end of a connection.
    Closed { server: usize, connection: u64 },
    /// A fault has ended a connection of this client.
    Reset { client: u32 },
    /// The open connections of this client have fallen silent.
    Muted { client: u32 },
    /// A server has a new process.
    Started { server: usize },
    /// A server's process has ended, and the data of the instant `kept_until` is left.
    Stopped { server: usize, kept_until: Timestamp, silently: bool },
    /// A server has lost all its data, and goes on.
    Flushed { server: usize },
    /// A server has forgotten its scripts.
    ScriptsFlushed { server: usize },
    /// A replica has taken over, with the data that its primary had at `kept_until`.
    Promoted { old: usize, new: usize, kept_until: Timestamp },
    /// An old primary has become a replica.
    Demoted { server: usize },
    /// A slot has begun to migrate, or names have followed it.
    Migrates,
}

/// The servers at one instant.
#[derive(Debug)]
pub struct View<'a>(pub(super) &'a Site);

impl View<'_> {
    /// The true time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.0.now()
    }

    /// What a server's clock shows, in µs.
    #[must_use]
    pub fn wall_time(&self, server: usize) -> u64 {
        self.0.wall_time(server)
    }

    /// The rightful primary of each shard. Each server of a quorum is a shard.
    pub fn primaries(&self) -> impl Iterator<Item = usize> {
        self.0.layout.shards.iter().map(|members| members[0])
    }

    /// The shard of a server.
    #[must_use]
    pub fn shard(&self, server: usize) -> usize {
        self.0.servers[server].shard
    }

    /// The rightful primaries that are responsible for a name. There is none while its slot moves.
    pub fn owners(&self, name: &[u8]) -> impl Iterator<Item = usize> {
        let Site { layout, setup, .. } = self.0;
        let slot = (setup.topology == Topology::Cluster).then(|| slot(name));
        self.primaries().filter(move |server| {
            slot.is_none_or(|it| {
                layout.shard_of(it) == self.shard(*server) && !layout.migrating.contains_key(&it)
            })
        })
    }

    /// Whether any slot is migrating.
    #[must_use]
    pub fn is_migrating(&self) -> bool {
        !self.0.layout.migrating.is_empty()
    }

    /// Whether a server has a process, be that frozen or not.
    #[must_use]
    pub fn is_up(&self, server: usize) -> bool {
        self.0.servers[server].unit.is_up
    }

    /// Whether a server is up, and would run scripts for the keys that it has.
    #[must_use]
    pub fn serves(&self, server: usize) -> bool {
        let process = &self.0.servers[server].process;
        self.is_up(server)
            && process.cluster.as_ref().is_none_or(|it| it.is_ok)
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
        [&server.process.run_id, &server.history_id]
    }

    /// A section of `INFO`, as the last command of a server has found it.
    #[must_use]
    pub fn info(&self, server: usize, section: &str) -> String {
        self.0.servers[server].process.info(section)
    }

    /// What the last command of a server has done besides its reply and its writes.
    #[must_use]
    pub fn effects(&self, server: usize) -> &Effects {
        &self.0.servers[server].process.effects
    }

    /// Whether a server has recorded that its present epoch is open.
    #[must_use]
    pub fn is_open(&self, server: usize) -> bool {
        let (data, epoch_id) = (self.data(server), self.ids(server).map(|id| &id[..12]).concat());
        let mut lives = data.iter(0).map(|(name, _)| name).filter(|name| stored::is_life(name));
        self.is_up(server) && lives.any(|life| stored::open_epoch(data, life, 0) == Some(&epoch_id))
    }

    /// The live leases that a server has under the name of a record or of a plain key.
    #[must_use]
    pub fn leases(&self, server: usize, name: &[u8]) -> Vec<StoredLease<'_>> {
        stored::leases(self.data(server), name, self.wall_time(server))
    }

    /// Whether any server takes itself for a primary, although it is no rightful one.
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

    /// Whether nothing delays a client on its way to the rightful primaries and the Sentinels.
    #[must_use]
    pub fn is_in_contact(&self, client: u32) -> bool {
        let sentinels = (0..self.0.sentinels.len()).map(Host::Sentinel);
        let hosts = self.primaries().map(Host::Server).chain(sentinels);
        self.answer_within(self.0.network.latency * 2, client, hosts)
    }

    /// Whether every running server and Sentinel would answer a new connection promptly.
    #[must_use]
    pub fn reaches_all(&self, client: u32) -> bool {
        self.answer_within(PROMPT_ROUND_TRIP, client, self.0.hosts())
    }

    /// Whether no round trip to these hosts takes longer than `limit`. A process that is down
    /// delays nobody, even if its host is silent.
    fn answer_within(
        &self,
        limit: Duration,
        client: u32,
        hosts: impl Iterator<Item = Host>,
    ) -> bool {
        let site = self.0;
        let delays = site.network.delays.iter().filter(|(_, slowed, _)| *slowed == client);
        let one_way = site.network.latency + delays.map(|(.., delay)| *delay).sum();
        let holds = site.held.iter().filter(|((held, _), _)| *held == client);
        let round_trip = one_way * 2 + holds.map(|(_, until)| until.since(site.now())).sum();

        let answers = |host| {
            let unit = site.unit(host);
            // A command of each other connection may come first.
            let others = site.connections.values().take_while(|_| !unit.cost.is_zero());
            let queueing = others.filter(|other| other.host == host).map(|_| unit.cost).sum();
            site.network.connects(Host::Client(client), host)
                && unit.freezes + unit.throttles + unit.write_pauses + unit.login_refusals == 0
                && round_trip + unit.cost + queueing <= limit
        };
        round_trip <= limit && hosts.filter(|host| !site.network.dark.contains(host)).all(answers)
    }
}
