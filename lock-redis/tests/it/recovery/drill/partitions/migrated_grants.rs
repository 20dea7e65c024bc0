//! Grants without a confirmation in a Cluster, whose slots move to another shard.

use futures::FutureExt as _;
use leasehold::Extension;

use super::*;

/// The shard that has the key `k` at first.
const FROM: usize = 1;
/// The shard that gets it.
const TO: usize = 2;

/// Longer than a confirmation lasts.
const CONFIRMATION_ENDS: Duration = Duration::from_millis(3_100);

/// Three primaries with replicas, and a user for the near side.
fn start() -> Cluster {
    let cluster = Cluster::start(3, true);
    assert_eq!(cluster.owner(cluster.slot("k")), FROM);
    for node in &cluster.nodes {
        node.server.command(&[&["ACL", "SETUSER"], &USERS[1..7]].concat());
    }
    cluster
}

fn near_config(cluster: &Cluster) -> RedisConfig {
    defaults(cluster.nodes[FROM].url().replace("//", "//near:near@"))
}

/// From now on only this primary gives the near side a slot map, or a confirmation.
fn near_may_ask_only(cluster: &Cluster, primary: usize) {
    for (number, node) in cluster.nodes.iter().enumerate() {
        let commands = if number == primary { "+@all" } else { "-cluster" };
        node.server.command(&["ACL", "SETUSER", "near", commands]);
    }
}

fn near_may_ask_all(cluster: &Cluster) {
    for node in &cluster.nodes {
        node.server.command(&["ACL", "SETUSER", "near", "+@all"]);
    }
}

fn is_extended(backend: &dyn LockBackend, request: &AcquireRequest) -> bool {
    let extended = block_on(backend.extend(request.key(), request.id(), request.ttl()));
    extended.is_ok_and(|extended| extended == Extension::Extended)
}

/// Nobody takes over. The replica has lost its link, so only the other primaries can confirm its
/// primary.
#[test]
fn a_grant_that_gets_its_confirmation_after_the_move_follows_its_slot() {
    let cluster = start();
    let near = block_on(near_config(&cluster).connect()).unwrap();
    // Without a locker, its manifests would name no lease.
    let locker = Locker::new(near.clone());
    block_on(async { locker.acquire("k").await.unwrap().finish().await.unwrap() });
    near_may_ask_only(&cluster, FROM);
    cluster.nodes[FROM + 3].server.command(&["CONFIG", "SET", "masterauth", "wrong"]);
    cluster.nodes[FROM].server.command(&["CLIENT", "KILL", "TYPE", "replica"]);
    block_on(sleep(&near, CONFIRMATION_ENDS));
    let request = lease("k", 60);
    let mut trying = near.try_acquire(&request);
    until("the server has granted it, and the answer is unread", || {
        assert!((&mut trying).now_or_never().is_none());
        block_on(near.inspect(request.key())).unwrap().is_locked()
    });
    cluster.move_slot(cluster.slot("k"), TO);
    assert!(block_on(near.inspect(request.key())).unwrap().is_locked());
    near_may_ask_all(&cluster);
    assert!(matches!(block_on(trying).unwrap(), TryAcquire::Granted(_)));

    let next = &cluster.nodes[TO].server;
    until("the manifest at its next server names it", || {
        let manifests = next.names().into_iter().filter(|name| name.starts_with("lh:notes{"));
        let mut pieces = manifests.flat_map(|name| next.command(&["HVALS", &name]).list());
        pieces.any(|piece| piece.text().contains("lh:{k}"))
    });
    next.command(&["FLUSHALL"]);
    assert!(is_extended(&near, &request));
}
