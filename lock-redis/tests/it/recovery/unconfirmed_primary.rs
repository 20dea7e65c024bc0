//! Tests primaries whose replica may have been promoted.

use std::sync::Arc;

use leasehold::{Locker, wrap::QuorumBackend};
use leasehold_memory::MemoryBackend;

use super::*;
use crate::support::{Relay, cluster::Cluster, sentinels};

/// The holder is partitioned, and the next primary lacks its last lease. A quorum does not notify
/// holders of unconfirmed leases, even if its backend also serves a locker directly. The next
/// primary must therefore delay its grant until that lease has expired.
#[tokio::test(flavor = "multi_thread")]
async fn quarantine_waits_for_a_partitioned_quorum_voter() {
    let primary = RedisServer::start();
    let replica = RedisServer::replica_of(&primary);
    let relay = Relay::to(&primary);
    let connect = |url| defaults(url).quarantine_margin(SECOND * 5).connect();
    let backend = connect(relay.url()).await.unwrap();
    let direct = Locker::new(backend.clone());
    drop(direct.lock("other").ttl(SECOND).await.unwrap());

    let nodes: [Arc<dyn LockBackend>; 2] =
        [Arc::new(backend.clone()), Arc::new(MemoryBackend::new())];
    let quorum = Locker::new(QuorumBackend::all(nodes).unwrap());
    let hold = async |key| quorum.lock(key).ttl(SECOND * 12).wait(SECOND * 5).await.unwrap();
    let _replicated = hold("first").await;
    sleep(&backend, SECOND * 3).await;

    replica.command(&["REPLICAOF", "NO", "ONE"]);
    let started = backend.runtime().now();
    let _lost = hold("lost").await;
    relay.partition();

    let next = Locker::new(connect(replica.url()).await.unwrap());
    let _guard = next.lock("lost").wait(SECOND * 60).await.unwrap();
    let elapsed = backend.runtime().now().since(started);
    assert!(elapsed > SECOND * 12 && elapsed < SECOND * 20, "{elapsed:?}");
}

/// Asserts that a lease stays valid while the replica hangs, and then the primary too. A majority
/// confirms the primary instead of the replica.
async fn assert_lease_survives_hangs(
    url: String,
    key: &str,
    primary: &RedisServer,
    replica: &RedisServer,
) {
    let backend = defaults(url).connect().await.unwrap();
    let locker = Locker::new(backend.clone());

    replica.pause();
    sleep(&backend, SECOND * 5).await;
    let guard = locker.acquire(key).await.unwrap();

    primary.pause();
    sleep(&backend, SECOND * 6).await;
    primary.resume();
    assert_eq!(guard.loss(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinels_confirm_a_primary_whose_replica_hangs() {
    let (primary, replica, sentinels) = sentinels::watched();
    sentinels.detect_failures_quickly();
    assert_lease_survives_hangs(sentinels.url(), "k", &primary, &replica).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_confirms_a_primary_whose_replica_hangs() {
    let cluster = Cluster::start(3, true);
    let key = cluster.keys_of(0).next().unwrap();
    let [primary, replica] = [0, 3].map(|node| &cluster.nodes[node].server);
    assert_lease_survives_hangs(cluster.nodes[1].url(), &key, primary, replica).await;
}
