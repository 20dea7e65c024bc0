//! Tests `health` and `preflight` on a quorum of real servers.

use std::time::Duration;

use leasehold::{
    ErrorKind,
    wrap::{Prefix, QuorumBackend, Timeout},
};
use leasehold_redis::{Check, PlainRedis, RedisBackend, RedisQuorum as _, Severity};

use crate::support::{RedisServer, defaults, eventually};

fn connectors(
    servers: &[RedisServer],
) -> Vec<impl Fn() -> futures::future::BoxFuture<'static, leasehold::Result<RedisBackend>> + use<>>
{
    let connect = |server: &RedisServer| {
        let url = server.url();
        move || -> futures::future::BoxFuture<'static, _> {
            Box::pin(defaults(url.clone()).connect())
        }
    };
    servers.iter().map(connect).collect()
}

#[tokio::test]
async fn health_reports_each_node_and_fails_without_a_majority() {
    let mut servers = [(); 3].map(|()| RedisServer::start());
    servers[1].kill();

    // One server is down from the start, and a second one fails later.
    let quorum = QuorumBackend::connect(connectors(&servers)).await.unwrap();
    let health = quorum.health().await.unwrap();
    assert_eq!(health.whole.quarantine, Duration::ZERO);
    let healthy: Vec<_> = health.nodes.iter().map(Result::is_ok).collect();
    assert_eq!(healthy, [true, false, true]);
    let text = health.to_string();
    assert!(text.starts_with("2 of 3 nodes are healthy\nnode 1: answered in"), "{text}");
    assert!(text.contains("\nnode 2: ") && text.contains("connection refused"), "{text}");

    servers[0].kill();
    eventually("there is no majority", async || quorum.health().await.is_err()).await;
    let error = quorum.health().await.unwrap_err();
    assert_eq!((error.kind(), error.operation()), (ErrorKind::Unavailable, Some("health")));
    let text = error.to_string();
    assert!(text.contains("2 of 3 nodes must be healthy; node 1: "), "{text}");
    assert!(text.contains("; node 2: ") && !text.contains("node 3: "), "{text}");

    servers.iter_mut().take(2).for_each(RedisServer::start_again);
    eventually("all nodes are healthy", async || {
        quorum.health().await.is_ok_and(|health| health.nodes.iter().all(Result::is_ok))
    })
    .await;
}

/// A rolling restart uses each node's quarantine to decide when to restart the next server.
#[tokio::test]
async fn quarantine_of_one_node_does_not_quarantine_the_quorum() {
    let mut servers = [(); 3].map(|()| RedisServer::start());
    let connect = async |server: &RedisServer| RedisBackend::connect(server.url()).await.unwrap();
    let nodes = futures::future::join_all(servers.iter().map(connect)).await;
    let quorum = QuorumBackend::new(nodes).unwrap();

    servers[2].restart_empty();
    eventually("the node reports its quarantine", async || {
        let health = quorum.health().await.unwrap();
        assert_eq!(health.whole.quarantine, Duration::ZERO);
        health.nodes[2].as_ref().is_ok_and(|node| !node.quarantine.is_zero())
    })
    .await;

    eventually("the quarantine ends", async || {
        let health = quorum.health().await.unwrap();
        health.nodes[2].as_ref().is_ok_and(|node| node.quarantine.is_zero())
    })
    .await;
}

#[tokio::test]
async fn a_preflight_names_the_node_of_each_finding() {
    let durable = ["--appendonly", "yes", "--appendfsync", "always"];
    let mut servers = [(); 3].map(|()| RedisServer::start_with(&durable));
    let quorum = QuorumBackend::connect(connectors(&servers)).await.unwrap();
    assert_eq!(quorum.preflight().await.findings(), []);

    servers[1].command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    servers[2].kill();
    let report = quorum.preflight().await;
    let [eviction, down] = report.findings() else { panic!("{report}") };
    assert_eq!((down.check, down.severity), (Check::Quorum, Severity::Warn));
    assert!(down.reason.starts_with("node 3 can't be checked: "), "{down}");
    assert_eq!((eviction.check, eviction.severity), (Check::Eviction, Severity::Warn));
    assert!(eviction.reason.starts_with("node 2 at "), "{eviction}");

    servers[0].kill();
    let error = quorum.preflight().await.or_refuse().unwrap_err();
    assert!(error.to_string().contains("a lock needs 2 of 3 nodes"), "{error}");
}

/// A server has one vote, even if it is listed under two addresses or two prefixes.
#[tokio::test]
async fn preflight_detects_duplicate_servers() {
    let servers = [(); 2].map(|()| RedisServer::start());
    let tcp = defaults(servers[0].tcp_url()).connect().await.unwrap();
    let [first, second] = [0, 1].map(|number| defaults(servers[number].url()).connect());
    let nodes = [first.await.unwrap(), second.await.unwrap(), tcp];

    let report = QuorumBackend::new(nodes).unwrap().preflight().await;
    let duplicate =
        report.findings().iter().find(|finding| finding.check == Check::Quorum).unwrap();
    assert!(duplicate.reason.starts_with("nodes 1 and 3 are the same server"), "{duplicate}");
    assert_eq!(duplicate.severity, Severity::Warn);

    let plain = PlainRedis::connect(defaults(servers[0].url())).await.unwrap();
    let quorum = QuorumBackend::new([plain.clone(), plain.clone(), plain]).unwrap();
    assert!(!quorum.preflight().await.is_fit(), "one server is no majority of three");
}

#[tokio::test]
async fn health_and_preflight_work_through_wrappers() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let connect = async |server: &RedisServer| {
        let plain = PlainRedis::connect(defaults(server.url())).await.unwrap();
        Timeout::new(Prefix::new(plain, "shop:").unwrap(), Duration::from_secs(5)).unwrap()
    };
    let nodes = futures::future::join_all(servers.iter().map(connect)).await;
    let quorum = QuorumBackend::new(nodes).unwrap();

    assert!(quorum.health().await.unwrap().nodes.iter().all(Result::is_ok));
    assert!(quorum.preflight().await.is_fit());
}
