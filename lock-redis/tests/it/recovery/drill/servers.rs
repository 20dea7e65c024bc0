//! The deployments that the drills run on, and their failovers.

use std::array::from_fn;

use leasehold_redis::RedisConfig;

use crate::{
    recovery::failover::Address,
    support::{
        RedisServer,
        cluster::Cluster,
        defaults,
        sentinels::{self, Sentinels},
        server::until,
    },
};

pub(super) enum Servers {
    Single(RedisServer),
    /// The drill uses the first shard.
    Cluster(Cluster),
    Sentinels([RedisServer; 2], Sentinels),
    /// A primary and its replica behind one address.
    Address([RedisServer; 2], Address),
}

const SHARDS: usize = 3;

impl Servers {
    pub(super) fn single() -> Self {
        Self::Single(RedisServer::start())
    }

    pub(super) fn cluster() -> Self {
        Self::Cluster(Cluster::start(SHARDS, true))
    }

    pub(super) fn sentinels() -> Self {
        let (primary, replica, sentinels) = sentinels::watched();
        Self::Sentinels([primary, replica], sentinels)
    }

    pub(super) fn address() -> Self {
        let primary = RedisServer::start();
        let replica = RedisServer::replica_of(&primary);
        let address = Address::of(&primary);
        Self::Address([primary, replica], address)
    }

    pub(super) fn config(&self) -> RedisConfig {
        defaults(self.url())
    }

    pub(super) fn url(&self) -> String {
        match self {
            Self::Single(server) => server.url(),
            Self::Cluster(cluster) => cluster.nodes[1].url(),
            Self::Sentinels(_, sentinels) => sentinels.url(),
            Self::Address(_, address) => address.url(),
        }
    }

    /// Returns keys on the primary that will fail.
    pub(super) fn keys<const N: usize>(&self) -> [String; N] {
        let Self::Cluster(cluster) = self else {
            return from_fn(|number| format!("key-{number}"));
        };
        let mut keys = cluster.keys_of(0);
        from_fn(|_| keys.next().unwrap())
    }

    /// Returns the primary that will fail, and its successor.
    pub(super) fn primaries(&self) -> [&RedisServer; 2] {
        match self {
            Self::Single(server) => [server, server],
            Self::Cluster(cluster) => [0, SHARDS].map(|node| &cluster.nodes[node].server),
            Self::Sentinels(pair, _) | Self::Address(pair, _) => pair.each_ref(),
        }
    }

    /// Makes the successor miss all later writes.
    pub(super) fn disconnect_replica(&self) {
        if !matches!(self, Self::Single(_)) {
            let [old, next] = self.primaries();
            next.command(&["CONFIG", "SET", "masterauth", "wrong"]);
            old.command(&["CLIENT", "KILL", "TYPE", "replica"]);
        }
    }

    /// Waits until the successor has all writes so far. Behind one address, it is then promoted,
    /// and so misses all later writes.
    pub(super) fn prepare_failover(&self) {
        let offset = |server: &RedisServer| -> u64 {
            server.info("replication", "master_repl_offset").unwrap().parse().unwrap()
        };
        let [old, next] = self.primaries();
        let written = offset(old);
        until("the replica has caught up", || offset(next) >= written);

        if matches!(self, Self::Address(..)) {
            next.command(&["REPLICAOF", "NO", "ONE"]);
        }
    }

    /// Kills the primary, and waits until new processes can find its successor.
    pub(super) fn fail_over(&mut self) {
        match self {
            Self::Single(server) => server.restart_empty(),
            Self::Cluster(cluster) => {
                cluster.kill(0);
                cluster.until_replaced(SHARDS, 0);
            }
            Self::Sentinels([old, next], sentinels) => {
                old.kill();
                sentinels.detect_failures_quickly();
                let port = next.command(&["CONFIG", "GET", "port"]).list().remove(1).text();
                until("all Sentinels report the new primary", || {
                    sentinels.all_report_primary(&port)
                });
            }
            Self::Address([old, next], address) => {
                address.point_to(next);
                old.kill();
            }
        }
    }

    /// Returns when the successor's epoch began, in µs on its own clock.
    pub(super) fn epoch_began(&self) -> u64 {
        let [_, next] = self.primaries();
        let name = next.command(&["KEYS", "lh:life*"]).list().remove(0).text();
        next.command(&["GET", &name]).text().split(' ').nth(1).unwrap().parse().unwrap()
    }
}
