//! The servers of a drill, and what happens to them.

use leasehold_redis::RedisConfig;

use crate::{
    recovery::{
        at,
        failover::{Address, hang_up},
    },
    support::{
        RedisServer,
        cluster::Cluster,
        sentinels::{self, Sentinels},
        server::until,
    },
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topology {
    Single,
    Cluster,
    Sentinels,
    /// A primary and its replica behind one address.
    Address,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// With all its data.
    Restart,
    /// A restart without the last writes.
    Snapshot,
    /// A restart without any data.
    Empty,
    /// The replica takes over from a primary that goes on.
    Planned,
    /// The replica takes over from a primary that was killed.
    Crash,
}

pub(super) enum Servers {
    Single(RedisServer),
    /// The drill is on its first shard.
    Cluster(Cluster),
    Sentinels([RedisServer; 2], Sentinels),
    Address([RedisServer; 2], Address),
}

const SHARDS: usize = 3;

impl Servers {
    pub(super) fn start(topology: Topology) -> Self {
        match topology {
            Topology::Single => Self::Single(RedisServer::start()),
            Topology::Cluster => Self::Cluster(Cluster::start(SHARDS, true)),
            Topology::Sentinels => {
                let (primary, replica, sentinels) = sentinels::watched();
                Self::Sentinels([primary, replica], sentinels)
            }
            Topology::Address => {
                let primary = RedisServer::start();
                let (replica, address) = (RedisServer::replica_of(&primary), Address::of(&primary));
                Self::Address([primary, replica], address)
            }
        }
    }

    pub(super) fn config(&self) -> RedisConfig {
        at(match self {
            Self::Single(server) => server.url(),
            Self::Cluster(cluster) => cluster.nodes[1].url(),
            Self::Sentinels(_, sentinels) => sentinels.url(),
            Self::Address(_, address) => address.url(),
        })
    }

    /// Keys on the server that the event is about.
    pub(super) fn keys<const N: usize>(&self) -> [String; N] {
        let mut keys = (0..).map(|number| format!("key-{number}")).filter(|key| match self {
            Self::Cluster(cluster) => cluster.owner(cluster.slot(key)) == 0,
            _ => true,
        });
        [(); N].map(|()| keys.next().unwrap())
    }

    /// All servers. The first is the primary before the event.
    pub(super) fn all(&self) -> Vec<&RedisServer> {
        match self {
            Self::Single(server) => vec![server],
            Self::Cluster(cluster) => cluster.nodes.iter().map(|node| &node.server).collect(),
            Self::Sentinels(pair, _) | Self::Address(pair, _) => pair.iter().collect(),
        }
    }

    /// The primary after the event.
    pub(super) fn next(&self) -> &RedisServer {
        match self {
            Self::Single(server) => server,
            Self::Cluster(cluster) => &cluster.nodes[SHARDS].server,
            Self::Sentinels([_, next], _) | Self::Address([_, next], _) => next,
        }
    }

    fn until_promoted(&self) {
        // With the promotion, a Sentinel closes all connections of the server, this one too.
        let role = || Some(self.next().client().call(&["ROLE"]).ok()?.list().remove(0).text());
        until("it is promoted", || role().is_some_and(|role| role == "master"));
    }

    /// The next server has all writes so far. If the event allows that, it gets no later ones.
    pub(super) fn split(&self, event: Event) {
        let offset = |server: &RedisServer| -> u64 {
            server.info("replication", "master_repl_offset").unwrap().parse().unwrap()
        };
        let written = offset(self.all()[0]);
        until("the replica has caught up", || offset(self.next()) >= written);
        match (self, event) {
            (Self::Single(server), Event::Snapshot) => drop(server.command(&["SAVE"])),
            (Self::Sentinels(_, sentinels), Event::Planned) => {
                sentinels.fail_over();
                self.until_promoted();
            }
            (Self::Address([_, next], _), _) => drop(next.command(&["REPLICAOF", "NO", "ONE"])),
            _ => {}
        }
    }

    /// Returns when new processes find the next server.
    pub(super) fn switch(&mut self, event: Event) {
        match (&mut *self, event) {
            (Self::Single(server), Event::Restart) => server.restart_with_data(),
            (Self::Single(server), Event::Empty) => server.restart_empty(),
            (Self::Single(server), _) => {
                server.kill();
                server.start_again();
            }
            (Self::Cluster(cluster), Event::Planned) => {
                cluster.nodes[SHARDS].server.command(&["CLUSTER", "FAILOVER"]);
                // A node that misses the news may take seconds, which are no part of the pause.
                self.until_promoted();
            }
            (Self::Cluster(cluster), _) => {
                cluster.kill(0);
                cluster.until_replaced(SHARDS, 0);
            }
            (Self::Sentinels([old, next], sentinels), _) => {
                if event == Event::Crash {
                    old.kill();
                    sentinels.judge_quickly();
                }
                let port = next.command(&["CONFIG", "GET", "port"]).list().remove(1).text();
                until("all Sentinels name it", || sentinels.all_name(&port));
            }
            (Self::Address([old, next], address), _) => {
                address.lead_to(next);
                if event == Event::Crash { old.kill() } else { hang_up(old) }
            }
        }
    }

    /// When the next server was first seen, in µs of its clock.
    pub(super) fn epoch_began(&self) -> u64 {
        let name = self.next().command(&["KEYS", "lh:life*"]).list().remove(0).text();
        self.next().command(&["GET", &name]).text().split(' ').nth(1).unwrap().parse().unwrap()
    }
}
