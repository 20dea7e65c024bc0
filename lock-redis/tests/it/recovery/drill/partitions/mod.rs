//! Tests partitions that outlast every margin, including processes that start during them.
//!
//! Each side authenticates as its own user, so a test can deny commands to one side or close its
//! connections.

mod bus;
mod forced_failover;
mod migrated_grants;
mod silent_sentinels;
mod stale_address;

use leasehold_redis::Credentials;

use super::*;
use crate::support::{
    cluster::Cluster,
    sentinels::{NAME, Sentinels},
    server::free_port,
};

/// Longer than the `quarantine_margin`, and than any quarantine.
const PARTITION_TIME: Duration = Duration::from_secs(18);

const USERS: [&str; 14] = [
    "--user", "near", "on", ">near", "~*", "&*", "+@all", //
    "--user", "far", "on", ">far", "~*", "&*", "+@all",
];

/// The near side has the primary and the first Sentinel. The far side has the replica and two
/// Sentinels.
struct Zones {
    near: RedisServer,
    far: RedisServer,
    sentinels: Sentinels,
}

impl Zones {
    fn start() -> Self {
        let [near_port, far_port] = [(); 2].map(|()| free_port().to_string());
        let options = ["--port", &near_port, "--repl-diskless-sync-delay", "0"];
        let near = RedisServer::start_with(&[&options[..], &USERS].concat());

        let options = ["--port", &far_port, "--replicaof", "127.0.0.1", &near_port];
        let login = ["--masteruser", "far", "--masterauth", "far"];
        let far = RedisServer::start_with(&[&options[..], &login, &USERS].concat());
        until("the replica has caught up", || {
            far.info("replication", "master_link_status").is_some_and(|status| status == "up")
        });

        let sentinels = Sentinels::watch(near_port.parse().unwrap());
        for (number, side) in ["near", "far", "far"].into_iter().enumerate() {
            sentinels
                .command(number, &["SENTINEL", "SET", NAME, "auth-pass", side, "auth-user", side]);
            sentinels.command(number, &[&["ACL", "SETUSER"], &USERS[1..7]].concat());
        }
        Self { near, far, sentinels }
    }
}

/// Calls `try_acquire`, and returns whether the key was granted.
fn try_lock(backend: &dyn LockBackend, name: &str) -> bool {
    matches!(block_on(backend.try_acquire(&lease(name, 1))), Ok(TryAcquire::Granted(_)))
}

/// The primary keeps its replica. All other nodes are paused, which looks like a partition to it.
#[test]
fn cluster_primary_partitioned_with_its_replica_grants_nothing() {
    let cluster = Cluster::start(3, true);
    let key = cluster.keys_of(0).next().unwrap();
    let config =
        || defaults(cluster.nodes[0].url()).connection_timeout(SECOND).response_timeout(SECOND);
    let running = block_on(config().connect()).unwrap();
    assert!(try_lock(&running, &key));

    cluster.nodes[0].server.command(&["CONFIG", "SET", "cluster-node-timeout", "1000"]);
    let others = [1, 2, 4, 5].map(|node| &cluster.nodes[node].server);
    others.iter().for_each(|server| server.pause());
    block_on(sleep(&running, SECOND * 3));

    let started = running.runtime().now();
    while running.runtime().now().since(started) < PARTITION_TIME {
        let elapsed = running.runtime().now().since(started);
        assert!(!try_lock(&running, &key), "granted after {elapsed:?}");
        let new = block_on(config().connect());
        assert!(!new.is_ok_and(|new| try_lock(&new, &key)), "new client, {elapsed:?}");
        block_on(sleep(&running, SECOND / 2));
    }

    others.iter().for_each(|server| server.resume());
    until("locks resume", || try_lock(&running, &key));
}
