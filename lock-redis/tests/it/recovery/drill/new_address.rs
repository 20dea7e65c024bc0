//! Tests a primary that keeps running while the Sentinels or the Cluster announce a new address.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use super::*;
use crate::support::{
    cluster::Cluster,
    lenient_locker,
    sentinels::{self, Sentinels},
    server::free_port,
    set_on_all,
};

const TTL: Duration = Duration::from_secs(9);

/// Asserts that a process keeps its lease on `held` through `rename`, and keeps acquiring `free`.
fn assert_locks_continue(config: RedisConfig, [held, free]: [&str; 2], rename: impl FnOnce()) {
    let locker = lenient_locker(block_on(config.connect()).unwrap());
    let request = locker.lock(held).ttl(TTL).keep_alive().wait(SECOND * 30);
    let guard = block_on(request.acquire()).unwrap();

    rename();

    // The process learns the address within 3 s, and its last confirmation lasts another 3 s.
    let end = locker.runtime().now() + SECOND * 6 + TTL;
    block_on(async {
        while locker.runtime().now() < end {
            locker.lock(free).await.unwrap().finish().await.unwrap();
            locker.runtime().sleep(SECOND / 4).await;
        }
        guard.finish().await.unwrap();
    });
}

/// Starts a Cluster node that has met no other. Returns it with its client port and its bus port.
fn start_lone_node() -> (RedisServer, [String; 2]) {
    let [port, bus_port] = [(); 2].map(|()| free_port().to_string());
    let options = ["--port", &port, "--cluster-port", &bus_port, "--cluster-enabled", "yes"];
    (RedisServer::start_with(&options), [port, bus_port])
}

/// A lone node announces no address, and then its IP address.
#[test]
fn locks_continue_when_a_lone_cluster_node_gets_a_replica() {
    let (primary, [port, bus_port]) = start_lone_node();
    let (replica, _) = start_lone_node();
    let id = primary.command(&["CLUSTER", "MYID"]).text();
    primary.command(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    until("the node is ready", || {
        primary.command(&["CLUSTER", "INFO"]).text().contains("cluster_state:ok")
    });

    assert_locks_continue(defaults(format!("redis://localhost:{port}")), ["a", "b"], || {
        replica.command(&["CLUSTER", "MEET", "127.0.0.1", &port, &bus_port]);
        until("the nodes have met", || replica.command(&["CLUSTER", "NODES"]).text().contains(&id));
        replica.command(&["CLUSTER", "REPLICATE", &id]);
    });
}

/// Another shard fails over first, which raises the Cluster epoch.
#[test]
fn locks_continue_when_a_cluster_announces_host_names() {
    let cluster = Cluster::start(3, true);
    let keys: Vec<_> = cluster.keys_of(0).take(2).collect();
    set_on_all(&cluster, "cluster-announce-hostname", "localhost");

    assert_locks_continue(defaults(cluster.url()), [&keys[0], &keys[1]], || {
        cluster.take_over(4, 1);
        set_on_all(&cluster, "cluster-preferred-endpoint-type", "hostname");
    });
}

/// Lets the Sentinels appear to announce a host name instead of the primary's IP address.
fn assert_locks_continue_under_a_host_name(sentinels: &Sentinels) {
    let is_renamed = Arc::new(AtomicBool::new(false));
    let config = defaults(sentinels.url()).address_map({
        let is_renamed = Arc::clone(&is_renamed);
        move |host, port| (if is_renamed.load(SeqCst) { "localhost" } else { host }.into(), port)
    });

    assert_locks_continue(config, ["a", "b"], || is_renamed.store(true, SeqCst));
}

#[test]
fn locks_continue_when_sentinels_rename_the_primary() {
    let (_primary, mut replica, sentinels) = sentinels::watched();
    // Otherwise the replica would confirm the primary.
    replica.kill();

    assert_locks_continue_under_a_host_name(&sentinels);
}

#[test]
fn locks_continue_when_sentinels_rename_a_promoted_primary() {
    let (mut old, next, sentinels) = sentinels::watched();
    let port = next.info("server", "tcp_port").unwrap();
    sentinels.fail_over();
    until("the failover ends", || sentinels.all_report_primary(&port));
    old.kill();

    assert_locks_continue_under_a_host_name(&sentinels);
}
