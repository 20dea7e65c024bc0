//! Tests `CLUSTER FAILOVER FORCE` while the old primary reaches no other node but still serves its
//! clients.

use tokio::task::block_in_place;

use super::{bus::Bus, *};

/// The next primary knows neither the lease nor its holder. No connection ends and no call fails,
/// so the holder can learn of the failover only from the voters.
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_keeps_its_key_over_a_forced_failover() {
    let cluster = block_in_place(|| Cluster::start(3, true));
    let bus = Bus::in_front_of(&cluster).await;
    let [old, next] = [0, 3].map(|node| &cluster.nodes[node].server);
    let is_primary = |server: &RedisServer| server.info("replication", "role").unwrap() == "master";
    let mut keys = cluster.keys_of(0);
    let held = keys.next().unwrap();
    let free = keys.next().unwrap();

    // Break replication, so that the replica never receives the lease.
    next.command(&["CONFIG", "SET", "masterauth", "wrong"]);
    next.command(&["CLIENT", "KILL", "TYPE", "master"]);
    let holder = connect_locker(cluster.url()).await;
    let guard = holder.lock(&held).keep_alive().await.unwrap();
    assert_eq!(next.names(), [""; 0]);

    bus.partition().await;
    next.command(&["CLUSTER", "FAILOVER", "FORCE"]);
    eventually("the replica has taken over", async || is_primary(next)).await;

    let newcomer = connect_locker(cluster.nodes[3].url()).await;
    let _after_the_quarantine = newcomer.lock(free).wait(SECOND * 20).await.unwrap();
    assert!(newcomer.try_acquire(&held).await.unwrap().is_none(), "the key has two holders");
    assert!(next.names().contains(&format!("lh:{{{held}}}")), "the lease was not reclaimed");
    assert!(is_primary(old), "the old primary has learnt of the failover");
    guard.finish().await.expect("the holder has lost its lease");
}
