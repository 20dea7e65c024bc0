//! Partitions that outlast every margin, with processes that start during them.
//!
//! Each side logs in as a user of its own, so a test can take commands or connections from one.

mod forced_failover;
mod migrated_grants;
mod silent_sentinels;

use leasehold_redis::Credentials;

use super::*;
use crate::support::{
    cluster::Cluster,
    sentinels::{NAME, Sentinels},
    server::free_port,
};

/// Longer than the `quarantine_margin`, and than any quarantine.
const LONG: Duration = Duration::from_secs(18);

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
        let [own, its] = [(); 2].map(|()| free_port().to_string());
        let options = ["--port", &own, "--repl-diskless-sync-delay", "0"];
        let near = RedisServer::start_with(&[&options[..], &USERS].concat());
        let options = ["--port", &its, "--replicaof", "127.0.0.1", &own];
        let login = ["--masteruser", "far", "--masterauth", "far"];
        let far = RedisServer::start_with(&[&options[..], &login, &USERS].concat());
        until("the replica has caught up", || {
            far.info("replication", "master_link_status").is_some_and(|it| it == "up")
        });
        let sentinels = Sentinels::watch(own.parse().unwrap());
        for (number, side) in ["near", "far", "far"].into_iter().enumerate() {
            sentinels
                .command(number, &["SENTINEL", "SET", NAME, "auth-pass", side, "auth-user", side]);
            sentinels.command(number, &[&["ACL", "SETUSER"], &USERS[1..7]].concat());
        }
        Self { near, far, sentinels }
    }
}

fn try_lock(backend: &dyn LockBackend, name: &str) -> bool {
    matches!(block_on(backend.try_acquire(&lease(name, 1))), Ok(TryAcquire::Granted(_)))
}

/// The primary keeps its replica. All other nodes stand still, which it can't tell from a
/// partition.
#[test]
fn in_a_cluster_no_grant_counts_of_a_primary_that_is_cut_off_with_its_replica() {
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
    while running.runtime().now().since(started) < LONG {
        let after = running.runtime().now().since(started);
        assert!(!try_lock(&running, &key), "granted after {after:?}");
        let new = block_on(config().connect());
        assert!(!new.is_ok_and(|new| try_lock(&new, &key)), "a new one after {after:?}");
        block_on(sleep(&running, SECOND / 2));
    }
    others.iter().for_each(|server| server.resume());
    until("locks go on", || try_lock(&running, &key));
}
