//! Tests planned and unplanned failovers in a Cluster.

use std::time::Duration;

use leasehold::{LockBackend, Locker, Release};
use leasehold_redis::RedisBackend;

use crate::support::{
    cluster::Cluster, contention::ContentionWorkload, defaults, exclusive, expect_granted,
    server::until,
};

/// The first primary rejoins as a replica without the client's knowledge, and then takes over
/// again.
#[tokio::test(flavor = "multi_thread")]
async fn wait_is_granted_after_each_of_two_failovers_of_a_shard() {
    let mut cluster = Cluster::start(3, true);
    let key = cluster.keys_of(0).next().unwrap();
    let backend = RedisBackend::connect(cluster.nodes[1].url()).await.unwrap();
    let locker = Locker::new(backend);

    for (killed, promoted) in [(0, 3), (3, 0)] {
        cluster.kill(killed);
        let guard = locker.lock(key.as_str()).wait(Duration::from_secs(20)).await.unwrap();
        guard.release().await.unwrap();

        cluster.nodes[killed].server.start_again();
        let rejoined = &cluster.nodes[killed].server;
        until("the old primary is a replica", || {
            rejoined.info("replication", "master_link_status").is_some_and(|status| status == "up")
        });
        assert_eq!(cluster.nodes[promoted].server.info("replication", "role").unwrap(), "master");
    }
}

/// For a moment, a client is still subscribed at the old primary, where it receives the new
/// primary's messages.
#[tokio::test(flavor = "multi_thread")]
async fn repeated_planned_failovers_preserve_mutual_exclusion() {
    let cluster = Cluster::start(2, true);
    let workload = ContentionWorkload::start(defaults(cluster.url())).await;

    for (replica, primary) in [(2, 0), (3, 1), (0, 2), (1, 3)] {
        workload.wait_for_grants(100).await;
        tokio::task::block_in_place(|| cluster.take_over(replica, primary));
    }

    workload.wait_for_grants(100).await;
    workload.stop().await;
}

/// A server rejects a slot's keys until it learns of the slot's new owner.
#[tokio::test(flavor = "multi_thread")]
async fn release_is_retried_while_its_slot_is_unassigned() {
    let cluster = Cluster::start(2, false);
    let backend = defaults(cluster.url()).connect().await.unwrap();
    let request = exclusive("nobody's");
    expect_granted(&backend, &request).await;

    let slot = cluster.slot("nobody's");
    let owner = &cluster.nodes[cluster.owner(slot)].server;
    let slot = slot.to_string();
    owner.command(&["CLUSTER", "DELSLOTS", &slot]);
    let releasing = tokio::spawn(async move { backend.release(request.key(), request.id()).await });
    until("the release is rejected", || owner.refusals("CLUSTERDOWN") > 0);

    owner.command(&["CLUSTER", "ADDSLOTS", &slot]);
    assert_eq!(releasing.await.unwrap().unwrap(), Release::Released);
}
