//! A replica takes over, by order or because its primary is gone: those who hold something keep it,
//! and the other servers never stop.

use std::time::Duration;

use leasehold::{Extension, LockBackend, Locker, Release};
use leasehold_redis::RedisBackend;

use crate::support::{
    cluster::Cluster, defaults, eventually, exclusive, granted, long, server::until, storm::Storm,
    ttl,
};

/// Of two keys the first is on the server that another one is to take over from.
fn one_on_each(cluster: &Cluster) -> [String; 2] {
    let on = |node: usize| {
        let mut names = (0..).map(|number| format!("key-{number}"));
        names.find(|name| cluster.owner(cluster.slot(name)) == node).unwrap()
    };
    [on(0), on(1)]
}

async fn keeps_its_lease(cluster: &mut Cluster, take_over: impl FnOnce(&mut Cluster)) {
    let [here, elsewhere] = one_on_each(cluster);
    let config = RedisBackend::builder(cluster.nodes[1].url());
    let backend = config.clone().connect().await.unwrap();
    let other = config.connect().await.unwrap();
    let request = exclusive(&here);
    granted(&backend, &request).await;
    // The replica has it, too.
    cluster.nodes[0].server.command(&["WAIT", "1", "5000"]);

    let locker = Locker::new(other.clone());
    let waits = locker.lock(here.as_str()).wait(Duration::from_secs(30));
    let waiting = tokio::spawn(async move { waits.await.unwrap().release().await.unwrap() });
    take_over(cluster);
    let beside = Locker::new(other).acquire(elsewhere.as_str()).await.unwrap();
    beside.release().await.unwrap();
    eventually("its lease is extended", async || {
        let extended = backend.extend(request.key(), request.id(), long()).await;
        extended.is_ok_and(|extended| extended == Extension::Extended)
    })
    .await;
    assert!(!waiting.is_finished(), "it is held");
    backend.release(request.key(), request.id()).await.unwrap();
    waiting.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_takes_over_by_order_knows_who_holds_what() {
    let mut cluster = Cluster::start(2, true);
    keeps_its_lease(&mut cluster, |cluster| {
        cluster.nodes[2].server.command(&["CLUSTER", "FAILOVER"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_primary_takes_no_lease_with_it() {
    let mut cluster = Cluster::start(3, true);
    keeps_its_lease(&mut cluster, |cluster| cluster.kill(0)).await;
}

/// A lease that the replica never had is reclaimed by its holder, before anything new is granted.
#[tokio::test(flavor = "multi_thread")]
async fn what_the_replica_missed_is_reclaimed() {
    let mut cluster = Cluster::start(3, true);
    let [here, _] = one_on_each(&cluster);
    let config = RedisBackend::builder(cluster.nodes[1].url());
    let (backend, other) =
        (config.clone().connect().await.unwrap(), config.connect().await.unwrap());
    cluster.nodes[3].server.command(&["CONFIG", "SET", "repl-timeout", "3600"]);
    cluster.nodes[0].server.command(&["CLIENT", "KILL", "TYPE", "replica"]);
    let request = exclusive(&here);
    granted(&backend, &request).await;
    cluster.kill(0);
    let locker = Locker::new(other);
    let refused = locker.lock(here.as_str()).wait(Duration::from_secs(8)).await.unwrap_err();
    assert!(refused.to_string().contains(&here), "{refused}");
    let extended = backend.extend(request.key(), request.id(), ttl(5_000)).await.unwrap();
    assert_eq!(extended, Extension::Extended);
}

/// When the first primary comes back as a replica and its successor dies, nobody has told the
/// clients that it is one.
#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_fails_twice_serves_those_who_wait() {
    let mut cluster = Cluster::start(3, true);
    let [here, _] = one_on_each(&cluster);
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
    let storm = Storm::begin(defaults(cluster.url())).await;
    for (replica, primary) in [(2, 0), (3, 1), (0, 2), (1, 3)] {
        storm.goes_on(100).await;
        tokio::task::block_in_place(|| cluster.take_over(replica, primary));
    }
    storm.goes_on(100).await;
    storm.end().await;
}

/// Servers that receive a successor's claims late refuse its keys until then.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_nobody_has_for_a_moment_is_released() {
    let cluster = Cluster::start(2, false);
    let backend = defaults(cluster.url()).connect().await.unwrap();
    let request = exclusive("nobody's");
    granted(&backend, &request).await;
    let slot = cluster.slot("nobody's");
    let (owner, slot) = (&cluster.nodes[cluster.owner(slot)].server, slot.to_string());
    owner.command(&["CLUSTER", "DELSLOTS", &slot]);
    let releasing = tokio::spawn(async move { backend.release(request.key(), request.id()).await });
    until("it is refused", || owner.refusals("CLUSTERDOWN") > 0);
    owner.command(&["CLUSTER", "ADDSLOTS", &slot]);
    assert_eq!(releasing.await.unwrap().unwrap(), Release::Released);
}
