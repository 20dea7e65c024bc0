//! A replica takes over, by order or because its primary is gone.

use std::time::Duration;

use leasehold::{LockBackend, Locker, Release};
use leasehold_redis::RedisBackend;

use crate::support::{
    cluster::Cluster, contention::ContentionWorkload, defaults, exclusive, expect_granted,
    server::until,
};

/// When the first primary comes back as a replica and its successor dies, nobody has told the
/// clients that it is one.
#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_fails_twice_serves_those_who_wait() {
    let mut cluster = Cluster::start(3, true);
    let here = cluster.keys_of(0).next().unwrap();
    let backend = RedisBackend::connect(cluster.nodes[1].url()).await.unwrap();
    let locker = Locker::new(backend);
    for (dies, takes_over) in [(0, 3), (3, 0)] {
        cluster.kill(dies);
        let guard = locker.lock(here.as_str()).wait(Duration::from_secs(20)).await.unwrap();
        guard.release().await.unwrap();
        cluster.nodes[dies].server.start_again();
        let follows = &cluster.nodes[dies].server;
        until("it follows its successor", || {
            follows.info("replication", "master_link_status").is_some_and(|status| status == "up")
        });
        assert_eq!(cluster.nodes[takes_over].server.info("replication", "role").unwrap(), "master");
    }
}

/// For a moment a process listens to the server that was the primary, and hears what the new one
/// says.
#[tokio::test(flavor = "multi_thread")]
async fn servers_that_take_turns_let_nobody_in_twice() {
    let cluster = Cluster::start(2, true);
    let workload = ContentionWorkload::start(defaults(cluster.url())).await;
    for (replica, primary) in [(2, 0), (3, 1), (0, 2), (1, 3)] {
        workload.wait_for_grants(100).await;
        tokio::task::block_in_place(|| cluster.take_over(replica, primary));
    }
    workload.wait_for_grants(100).await;
    workload.stop().await;
}

/// Servers that receive a successor's claims late refuse its keys until then.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_nobody_has_for_a_moment_is_released() {
    let cluster = Cluster::start(2, false);
    let backend = defaults(cluster.url()).connect().await.unwrap();
    let request = exclusive("nobody's");
    expect_granted(&backend, &request).await;
    let slot = cluster.slot("nobody's");
    let (owner, slot) = (&cluster.nodes[cluster.owner(slot)].server, slot.to_string());
    owner.command(&["CLUSTER", "DELSLOTS", &slot]);
    let releasing = tokio::spawn(async move { backend.release(request.key(), request.id()).await });
    until("it is refused", || owner.refusals("CLUSTERDOWN") > 0);
    owner.command(&["CLUSTER", "ADDSLOTS", &slot]);
    assert_eq!(releasing.await.unwrap().unwrap(), Release::Released);
}
