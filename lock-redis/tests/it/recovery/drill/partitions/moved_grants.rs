//! Grants without a confirmation in a Cluster, whose slots move to another shard.

use leasehold::Extension;

use super::{
    callers::{Caller, blocked, both_kinds, none_is_granted},
    *,
};
use crate::support::cluster::Node;

/// The shard that has the keys `k` and `c` at first.
const FROM: usize = 1;
/// The shard that has the key `a`, and gets `k`.
const TO: usize = 2;

/// Longer than a confirmation lasts.
const CONFIRMATION_ENDS: Duration = Duration::from_millis(3_100);

/// Three primaries with replicas, and a user for the near side.
fn start() -> Cluster {
    let cluster = Cluster::start(3, true);
    assert_eq!(["k", "c", "a"].map(|key| cluster.owner(cluster.slot(key))), [FROM, FROM, TO]);
    for node in &cluster.nodes {
        node.server.command(&[&["ACL", "SETUSER"], &USERS[1..7]].concat());
    }
    cluster
}

fn near_config(cluster: &Cluster) -> RedisConfig {
    at(cluster.nodes[FROM].url().replace("//", "//near:near@"))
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

/// Returns a primary that goes on without a word from the others, who have elected its replica in
/// its place. One side stands still while the other forgets it, so that it never learns of that.
fn depose(cluster: &mut Cluster, primary: usize) -> Node {
    let (old, replica) = (&cluster.nodes[primary], primary + 3);
    let others = || cluster.nodes.iter().filter(|node| node.id != old.id);
    old.server.command(&["WAIT", "1", "5000"]);
    old.server.command(&["CONFIG", "SET", "cluster-require-full-coverage", "no"]);
    others().for_each(|node| node.server.pause());
    others().for_each(|node| drop(old.server.command(&["CLUSTER", "FORGET", &node.id])));
    old.server.pause();
    others().for_each(|node| node.server.resume());
    cluster.nodes[replica].server.command(&["CLUSTER", "FAILOVER", "FORCE"]);
    cluster.until_replaced(replica, primary);
    others().for_each(|node| drop(node.server.command(&["CLUSTER", "FORGET", &old.id])));
    old.server.resume();
    cluster.nodes.swap(primary, replica);
    cluster.nodes.remove(replica)
}

fn is_extended(backend: &dyn LockBackend, request: &AcquireRequest) -> bool {
    let extended = block_on(backend.extend(request.key(), request.id(), request.ttl()));
    extended.is_ok_and(|extended| extended == Extension::Extended)
}

/// The far side holds `k` from before a failover. The near side is at the old primary, where that
/// lease has ended.
struct Split {
    near: [Box<dyn LockBackend>; 2],
    far: [Box<dyn LockBackend>; 2],
    held: AcquireRequest,
    cluster: Cluster,
    old: Node,
}

impl Split {
    fn start() -> Self {
        let (mut cluster, held) = (start(), lease("k", 60));
        let [near, far] = [near_config(&cluster), at(cluster.url())].map(both_kinds);
        for far in &far {
            block_on(granted(&**far, &held));
        }
        near_may_ask_only(&cluster, FROM);
        let old = depose(&mut cluster, FROM);
        block_on(near[0].runtime().sleep(CONFIRMATION_ENDS));
        // Does at once what the end of the ttl does there.
        old.server.command(&["DEL", "lh:{k}", "k"]);
        Self { near, far, held, cluster, old }
    }

    /// When the near side is back, the slot is on another shard.
    fn ends_after_a_move(&self) {
        self.cluster.move_slot(self.cluster.slot("k"), TO);
        near_may_ask_all(&self.cluster);
        self.until_near_is_granted("c");
    }

    fn until_near_is_granted(&self, name: &str) {
        for near in &self.near {
            until("it uses the next primary", || is_granted(&**near, name));
        }
    }

    fn far_keeps_its_lease(&self) {
        // Releases are reclaimed with a heartbeat.
        block_on(self.near[0].runtime().sleep(SECOND * 4));
        assert_eq!(self.far.each_ref().map(|far| is_extended(&**far, &self.held)), [true; 2]);
    }
}

fn outlives_a_grant_whose_slot_moves(caller: Caller) {
    let (split, stale) = (Split::start(), lease("k", 50));
    let again = AcquireRequest::new(stale.key().clone(), stale.id(), split.held.ttl());
    let blocked = split.near.each_ref().map(|near| caller.asks(&**near, &stale, &again));
    split.ends_after_a_move();
    split.far_keeps_its_lease();
    none_is_granted(blocked);
}

#[test]
fn a_grant_without_a_confirmation_ends_no_lease_where_its_slot_has_moved() {
    outlives_a_grant_whose_slot_moves(Caller::IsBlocked);
}

#[test]
fn a_repeated_grant_without_a_confirmation_ends_no_lease_where_its_slot_has_moved() {
    outlives_a_grant_whose_slot_moves(Caller::Repeats);
}

/// The release gets no answer, so it would be reclaimed after a failover of the other shard.
#[test]
fn an_open_release_of_a_grant_without_a_confirmation_ends_no_lease_where_its_slot_has_moved() {
    let (split, stale) = (Split::start(), lease("k", 50));
    // The release for a dropped acquire would count as answered at once.
    let _blocked = split.near.each_ref().map(|near| blocked(&**near, &stale));
    split.old.server.command(&["CLIENT", "PAUSE", "60000", "WRITE"]);
    for near in &split.near {
        assert!(futures::FutureExt::now_or_never(near.release(stale.key(), stale.id())).is_none());
    }
    split.ends_after_a_move();
    // The last server is the replica of that shard.
    split.cluster.take_over(split.cluster.nodes.len() - 1, TO);
    split.until_near_is_granted("a");
    split.far_keeps_its_lease();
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
    block_on(pass(&near, CONFIRMATION_ENDS));
    let request = lease("k", 60);
    let trying = blocked(&near, &request);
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
