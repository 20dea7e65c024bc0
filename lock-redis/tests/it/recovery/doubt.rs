//! Primaries whose replica may have taken over.

use std::sync::Arc;

use leasehold::{Locker, Loss, wrap::QuorumBackend};
use leasehold_memory::MemoryBackend;

use super::*;
use crate::support::{Relay, cluster::Cluster, sentinels};

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_is_cut_off_gives_up_only_what_no_replica_has_confirmed() {
    let primary = RedisServer::start();
    let replica = RedisServer::replica_of(&primary);
    let relay = Relay::to(&primary);
    let backend = at(relay.url()).connect().await.unwrap();
    let locker = Locker::new(backend.clone());
    let confirmed = locker.acquire("confirmed").await.unwrap();
    pass(&backend, SECOND * 4).await;
    replica.pause();
    let unconfirmed = locker.acquire("unconfirmed").await.unwrap();
    pass(&backend, SECOND * 5).await;
    assert!(unconfirmed.is_valid(), "the primary answers");

    relay.partition();
    let began = backend.runtime().now();
    assert_eq!(unconfirmed.lost().await, Loss::Unconfirmed);
    let took = backend.runtime().now().since(began);
    assert!(took < SECOND * 5, "{took:?}");
    assert!(confirmed.is_valid());
}

/// The one that has left is the next primary.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_confirms_nothing_in_place_of_one_that_has_left() {
    let primary = RedisServer::start();
    let first = RedisServer::replica_of(&primary);
    let relay = Relay::to(&primary);
    let backend = at(relay.url()).quarantine_margin(SECOND * 60).connect().await.unwrap();
    let locker = Locker::new(backend.clone());
    let _listed = locker.acquire("first").await.unwrap();
    pass(&backend, SECOND * 3).await;
    first.command(&["REPLICAOF", "NO", "ONE"]);
    let _second = RedisServer::replica_of(&primary);
    let guard = locker.lock("k").ttl(SECOND * 20).acquire().await.unwrap();
    pass(&backend, SECOND * 4).await;
    relay.partition();
    assert_eq!(guard.lost().await, Loss::Unconfirmed);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_replicas_a_holder_that_is_cut_off_keeps_its_lease() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let backend = at(relay.url()).connect().await.unwrap();
    let locker = Locker::new(backend.clone());
    let guard = locker.acquire("k").await.unwrap();
    relay.partition();
    pass(&backend, SECOND * 5).await;
    assert!(guard.is_valid());
}

/// A backup with `redis-cli --rdb` is such a replica.
#[test]
fn a_replica_that_is_gone_for_the_margin_makes_no_restart_longer() {
    let mut server = RedisServer::start();
    let replica = RedisServer::replica_of(&server);
    let silent = Process::start(config(&server).quarantine_margin(SECOND * 5));
    drop(replica);
    silent.run(granted(&*silent.backend, &lease("k", 60)));
    silent.live(SECOND * 16);
    server.restart_with_data();
    let next = Process::start(config(&server));
    let left = next.run(held(&*next.backend, &lease("free", 1))).retry_after.unwrap();
    assert!(left <= SECOND * 5, "{left:?}");
}

/// Cuts off a process whose last lease the next primary does not have, and which `hold` takes for
/// 12 s. Returns how much later another process gets that key.
async fn lost_lease_is_granted_after<T>(hold: impl AsyncFn(&RedisBackend, &str) -> T) -> Duration {
    let primary = RedisServer::start();
    let replica = RedisServer::replica_of(&primary);
    let relay = Relay::to(&primary);
    let connect = |url| at(url).quarantine_margin(SECOND * 5).connect();
    let backend = connect(relay.url()).await.unwrap();
    let _listed = hold(&backend, "first").await;
    pass(&backend, SECOND * 3).await;
    replica.command(&["REPLICAOF", "NO", "ONE"]);
    let began = backend.runtime().now();
    let _lost = hold(&backend, "lost").await;
    relay.partition();

    let next = Locker::new(connect(replica.url()).await.unwrap());
    let _guard = next.lock("lost").wait(SECOND * 60).await.unwrap();
    backend.runtime().now().since(began)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_without_a_locker_is_waited_for_since_it_gives_nothing_up() {
    let after =
        lost_lease_is_granted_after(async |backend, key| granted(backend, &lease(key, 12)).await);
    let after = after.await;
    assert!(after > SECOND * 12 && after < SECOND * 20, "{after:?}");
}

/// The last manifest that the next primary has of it was written while it held nothing.
#[tokio::test(flavor = "multi_thread")]
async fn a_process_without_a_locker_is_waited_for_beyond_the_leases_that_it_has_published() {
    let after = lost_lease_is_granted_after(async |backend, key| {
        let request = lease(key, 12);
        granted(backend, &request).await;
        if key == "first" {
            backend.release(request.key(), request.id()).await.unwrap();
        }
    });
    let after = after.await;
    assert!(after > SECOND * 12 && after < SECOND * 20, "{after:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_votes_in_a_quorum_is_waited_for_though_it_has_a_locker_too() {
    let after = lost_lease_is_granted_after(async |backend, key| {
        let direct = Locker::new(backend.clone());
        drop(direct.lock("other").ttl(SECOND).await.unwrap());
        let nodes: [Arc<dyn LockBackend>; 2] =
            [Arc::new(backend.clone()), Arc::new(MemoryBackend::new())];
        let locker = Locker::new(QuorumBackend::all(nodes).unwrap());
        (direct, locker.lock(key).ttl(SECOND * 12).wait(SECOND * 5).await.unwrap())
    });
    let after = after.await;
    assert!(after > SECOND * 12 && after < SECOND * 20, "{after:?}");
}

/// A majority confirms the primary in its place, and goes on with that while the primary hangs.
async fn outlives_its_replica(
    url: String,
    key: &str,
    primary: &RedisServer,
    replica: &RedisServer,
) {
    let backend = at(url).connect().await.unwrap();
    let locker = Locker::new(backend.clone());
    replica.pause();
    pass(&backend, SECOND * 5).await;
    let guard = locker.acquire(key).await.unwrap();
    primary.pause();
    pass(&backend, SECOND * 6).await;
    primary.resume();
    assert_eq!(guard.loss(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinels_confirm_a_primary_whose_replica_hangs() {
    let (primary, replica, sentinels) = sentinels::watched();
    sentinels.judge_quickly();
    outlives_its_replica(sentinels.url(), "k", &primary, &replica).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_confirms_a_primary_whose_replica_hangs() {
    let cluster = Cluster::start(3, true);
    let mut keys = (0..).map(|number| format!("key-{number}"));
    let key = keys.find(|key| cluster.owner(cluster.slot(key)) == 0).unwrap();
    let [primary, replica] = [0, 3].map(|node| &cluster.nodes[node].server);
    outlives_its_replica(cluster.nodes[1].url(), &key, primary, replica).await;
}
