//! Tests `list` across the primaries of a Cluster.

use std::collections::BTreeMap;

use leasehold::{ErrorKind, ListRequest, LockBackend as _};
use leasehold_test_servers::{sharded::ShardedProxy, until};

use crate::support::{cluster::Cluster, exclusive, expect_granted, without_recovery_at};

#[tokio::test(flavor = "multi_thread")]
async fn list_terminates_if_nodes_hide_or_share_their_run_id() {
    let cluster = Cluster::start(2, false);
    let holder = without_recovery_at(cluster.url()).connect().await.unwrap();
    let mut keys = [0, 1].map(|primary| cluster.keys_of(primary).next().unwrap());
    keys.sort();
    for key in &keys {
        expect_granted(&holder, &exclusive(key)).await;
    }

    for line in ["", "run_id:0123456789abcdef"] {
        let proxies: BTreeMap<_, _> = cluster
            .nodes
            .iter()
            .map(|node| (node.port, ShardedProxy::replacing_run_id(&node.server, line)))
            .collect();
        let config = without_recovery_at(proxies[&cluster.nodes[0].port].url())
            .address_map(move |host, port| (host.to_owned(), proxies[&port].port()));
        let backend = config.connect().await.unwrap();
        let admin = backend.admin().unwrap();

        let request = ListRequest::new("").unwrap();
        let first = admin.list(&request).await.unwrap();
        let second = admin.list(&request.after(first.next.unwrap())).await.unwrap();

        assert!(second.next.is_none(), "{line:?}: {second:?}");
        let pages = first.keys.iter().chain(&second.keys);
        let mut listed: Vec<_> = pages.map(|listed| listed.key.as_str()).collect();
        listed.sort_unstable();
        assert_eq!(listed, keys);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn list_is_unavailable_while_the_cluster_is_down() {
    let cluster = Cluster::start(1, false);
    let backend = without_recovery_at(cluster.url()).connect().await.unwrap();
    for key in ["a", "b"] {
        expect_granted(&backend, &exclusive(key)).await;
    }

    let server = &cluster.nodes[0].server;
    server.command(&["CONFIG", "SET", "cluster-require-full-coverage", "yes"]);
    server.command(&["CLUSTER", "DELSLOTS", "16383"]);
    until("the Cluster is down", || {
        server.command(&["CLUSTER", "INFO"]).text().contains("cluster_state:fail")
    });

    let request = ListRequest::new("").unwrap();
    let error = backend.admin().unwrap().list(&request).await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::Unavailable, Some("CLUSTERDOWN")));
}
