//! Tests a process for which the successor's address leads to the replaced primary, as with a stale
//! DNS record. The votes for the successor must not confirm that server.

use leasehold::ErrorKind;
use tokio::task::block_in_place;

use super::{bus::Bus, *};
use crate::support::{lenient_locker, sentinels};

/// Asserts that the process gets no lock on `key` after `fail_over`, while another one does.
/// Returns that process, and its relay to the old primary.
async fn assert_old_primary_grants_nothing(
    url: String,
    key: &str,
    [old_port, next_port]: [u16; 2],
    fail_over: impl Future<Output = ()>,
) -> (Locker, Relay) {
    let relay = Relay::to_port(old_port);
    let stale_port = relay.port();
    let config = defaults(url.clone()).address_map(move |host, port| {
        (host.to_owned(), if port == next_port { stale_port } else { port })
    });
    let stale = lenient_locker(config.connect().await.unwrap());
    stale.lock(key).await.unwrap().finish().await.unwrap();

    fail_over.await;
    let rival = connect_locker(url).await;
    let guard = rival.lock(key).keep_alive().wait(SECOND * 60).await.unwrap();

    // Only attempts that reach the old primary at the successor's address prove anything.
    let mut rejections = 0;
    eventually("the old primary is rejected for 3 s", async || {
        let error = stale.try_acquire(key).await.expect_err("the old primary was confirmed");
        if relay.connections() > 0 && error.to_string().contains("may have been replaced") {
            rejections += 1;
        }
        stale.runtime().sleep(SECOND / 2).await;
        rejections > 6
    })
    .await;
    guard.finish().await.unwrap();
    (stale, relay)
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinels_do_not_confirm_a_primary_at_its_successors_address() {
    let (old, next, sentinels) = block_in_place(sentinels::watched);
    let next_port = next.info("server", "tcp_port").unwrap();
    let ports = [sentinels.port(), next_port.parse().unwrap()];
    // The Sentinels can't demote the old primary.
    old.command(&["ACL", "SETUSER", "default", "-slaveof", "-replicaof"]);

    assert_old_primary_grants_nothing(sentinels.url(), "k", ports, async {
        sentinels.fail_over();
        eventually("the failover ends", async || sentinels.all_report_primary(&next_port)).await;
    })
    .await;
}

async fn assert_old_shard_primary_grants_nothing(cluster: &Cluster, bus: &Bus) -> (Locker, Relay) {
    let key = cluster.keys_of(0).next().unwrap();
    let [old, next] = [0, 3].map(|node| &cluster.nodes[node]);

    assert_old_primary_grants_nothing(next.url(), &key, [old.port, next.port], async {
        bus.partition().await;
        next.server.command(&["CLUSTER", "FAILOVER", "FORCE"]);
        block_in_place(|| cluster.until_replaced(3, 0));
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_does_not_confirm_a_primary_at_its_successors_address() {
    let cluster = block_in_place(|| Cluster::start(3, true));
    let bus = Bus::in_front_of(&cluster).await;

    assert_old_shard_primary_grants_nothing(&cluster, &bus).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_fails_while_one_shard_is_unconfirmed() {
    let cluster = block_in_place(|| Cluster::start(3, true));
    let bus = Bus::in_front_of(&cluster).await;
    let (stale, _relay) = assert_old_shard_primary_grants_nothing(&cluster, &bus).await;

    assert_eq!(stale.health().await.unwrap_err().kind(), ErrorKind::Unavailable);
}
