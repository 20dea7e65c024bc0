//! Tests an unconfirmed grant whose slot migrates to another shard.

use futures::FutureExt as _;
use leasehold::Extension;

use super::*;

/// The shard that owns the key `k` at first.
const SOURCE: usize = 1;
/// The shard to which the key migrates.
const TARGET: usize = 2;

/// Longer than a confirmation lasts.
const CONFIRMATION_EXPIRY: Duration = Duration::from_millis(3_100);

/// Starts three primaries with replicas, and creates the near side's user.
fn start() -> Cluster {
    let cluster = Cluster::start(3, true);
    assert_eq!(cluster.owner(cluster.slot("k")), SOURCE);
    for node in &cluster.nodes {
        node.server.command(&[&["ACL", "SETUSER"], &USERS[1..7]].concat());
    }
    cluster
}

fn near_config(cluster: &Cluster) -> RedisConfig {
    defaults(cluster.nodes[SOURCE].url().replace("//", "//near:near@"))
}

/// Lets the near side get a slot map or a confirmation only from `primary`.
fn allow_cluster_commands_only_on(cluster: &Cluster, primary: usize) {
    for (number, node) in cluster.nodes.iter().enumerate() {
        let commands = if number == primary { "+@all" } else { "-cluster" };
        node.server.command(&["ACL", "SETUSER", "near", commands]);
    }
}

fn allow_cluster_commands_everywhere(cluster: &Cluster) {
    for node in &cluster.nodes {
        node.server.command(&["ACL", "SETUSER", "near", "+@all"]);
    }
}

fn try_extend(backend: &dyn LockBackend, request: &AcquireRequest) -> bool {
    let extended = block_on(backend.extend(request.key(), request.id(), request.ttl()));
    extended.is_ok_and(|extended| extended == Extension::Extended)
}

/// There is no failover. The replica has lost its link, so only the other primaries can confirm the
/// source.
#[test]
fn grant_confirmed_after_migration_follows_its_slot() {
    let cluster = start();
    let near = block_on(near_config(&cluster).connect()).unwrap();
    // Without a locker, the backend's manifests would list no lease.
    let locker = Locker::new(near.clone());
    block_on(async { locker.acquire("k").await.unwrap().finish().await.unwrap() });

    allow_cluster_commands_only_on(&cluster, SOURCE);
    cluster.nodes[SOURCE + 3].server.command(&["CONFIG", "SET", "masterauth", "wrong"]);
    cluster.nodes[SOURCE].server.command(&["CLIENT", "KILL", "TYPE", "replica"]);
    block_on(sleep(&near, CONFIRMATION_EXPIRY));

    let request = lease("k", 61);
    let mut trying = near.try_acquire(&request);
    until("the server has made the grant, and the call is still pending", || {
        assert!((&mut trying).now_or_never().is_none());
        block_on(near.inspect(request.key())).unwrap().is_locked()
    });

    cluster.move_slot(cluster.slot("k"), TARGET);
    assert!(block_on(near.inspect(request.key())).unwrap().is_locked());

    allow_cluster_commands_everywhere(&cluster);
    assert!(matches!(block_on(trying).unwrap(), TryAcquire::Granted(_)));

    let next = &cluster.nodes[TARGET].server;
    until("the manifest on the target lists the lease", || {
        let manifests = next.names().into_iter().filter(|name| name.starts_with("lh:notes{"));
        let mut pieces = manifests.flat_map(|name| next.command(&["HVALS", &name]).list());
        pieces.any(|piece| piece.text().contains("lh:{k}"))
    });

    next.command(&["FLUSHALL"]);
    assert!(try_extend(&near, &request));
}
