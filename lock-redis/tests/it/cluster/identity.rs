//! Tests that a Cluster is identified by its node ids, not by its addresses or its epoch.

use leasehold::{ErrorKind, LockBackend, backend::TryAcquire};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::Relay;

use crate::support::{
    RedisServer, cluster::Cluster, defaults, eventually, exclusive, expect_granted, expect_held,
    server::until, set_on_all,
};

fn has_record(server: &RedisServer, key: &str) -> bool {
    server.names().contains(&format!("lh:{{{key}}}"))
}

fn drop_connections(server: &RedisServer) {
    server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_reclaimed_on_a_recreated_cluster_with_a_lower_epoch() {
    let old = Cluster::start(3, false);
    let new = Cluster::start(1, false);
    let address = Relay::to_port(old.nodes[0].port);
    let holder = defaults(address.url()).connect().await.unwrap();
    expect_granted(&holder, &exclusive("a")).await;

    address.redirect(&new.nodes[0].server);
    drop(old);
    eventually("the lease is reclaimed", async || has_record(&new.nodes[0].server, "a")).await;
    expect_held(&defaults(address.url()).connect().await.unwrap(), &exclusive("a")).await;
    expect_granted(&holder, &exclusive("b")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_cluster_is_not_used_while_a_known_node_responds() {
    let own = Cluster::start(2, false);
    let other = Cluster::start(3, false);
    let seed = &own.nodes[0];
    let foreign = &other.nodes[other.owner(other.slot("b"))];
    assert_eq!(own.owner(own.slot("b")), 0);

    // Both the URL and the slot map lead to the first node through this relay.
    let address = Relay::to_port(seed.port);
    let real = seed.port;
    let relayed = address.port();
    let config = RedisBackend::builder(address.url()).address_map(move |host, port| {
        (host.to_owned(), if port == real { relayed } else { port })
    });
    let backend = config.clone().connect().await.unwrap();
    expect_granted(&config.connect().await.unwrap(), &exclusive("b")).await;

    address.redirect(&foreign.server);
    drop_connections(&seed.server);
    let lookups = foreign.server.calls("cluster|info");
    eventually("lookups reach the other Cluster", async || {
        // Delay the known node, or no lookup would try another address.
        own.nodes[1].server.command(&["CLIENT", "PAUSE", "500"]);
        let error = backend.try_acquire(&exclusive("b")).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        foreign.server.calls("cluster|info") > lookups + 2
    })
    .await;
    assert!(other.nodes.iter().all(|node| node.server.names().is_empty()));

    address.redirect(&seed.server);
    eventually("the backend uses its own Cluster again", async || {
        matches!(backend.try_acquire(&exclusive("b")).await, Ok(TryAcquire::Held(_)))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_seeds_are_queried_if_the_first_has_a_partial_slot_map() {
    let cluster = Cluster::start(3, false);
    let first = &cluster.nodes[0];
    let second = &cluster.nodes[1];
    first.server.command(&["CONFIG", "SET", "cluster-require-full-coverage", "no"]);
    for other in &cluster.nodes[1..] {
        first.server.command(&["CLUSTER", "FORGET", &other.id]);
    }
    until("the first node serves its own slots", || {
        first.server.command(&["CLUSTER", "INFO"]).text().contains("cluster_state:ok")
    });
    assert_eq!(cluster.owner(cluster.slot("a")), 2);

    let error = defaults(first.url()).connect().await.unwrap().health().await.unwrap_err();
    assert!(error.to_string().contains("no server of the Cluster has slot 5461"), "{error}");

    let both = defaults(format!("{},127.0.0.1:{}", first.url(), second.port));
    let backend = both.connect().await.unwrap();
    expect_granted(&backend, &exclusive("a")).await;
    backend.health().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_a_missing_hostname_is_reached_by_its_ip() {
    let cluster = Cluster::start(2, false);
    set_on_all(&cluster, "cluster-preferred-endpoint-type", "hostname");

    let url = format!("redis://localhost:{}", cluster.nodes[0].port);
    let backend = defaults(url).address_map(|host, port| {
        assert_eq!(host, "127.0.0.1", "must be the node's IP, not the URL's host");
        (host.to_owned(), port)
    });
    expect_granted(&backend.connect().await.unwrap(), &exclusive("a")).await;
}
