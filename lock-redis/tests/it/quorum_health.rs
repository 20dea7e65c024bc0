//! What an operator reads of a quorum of real servers.

use std::time::Duration;

use leasehold::{
    ErrorKind,
    wrap::{Prefix, QuorumBackend, Timeout},
};
use leasehold_redis::{Check, PlainRedis, RedisBackend, RedisQuorum as _, Severity};

use crate::support::{RedisServer, defaults, eventually};

fn connecting(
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
async fn health_says_which_servers_are_away_and_fails_without_a_majority() {
    let mut servers = [(); 3].map(|()| RedisServer::start());
    servers[1].kill();
    // One is away from the beginning, and one comes to be.
    let quorum = QuorumBackend::connect(connecting(&servers)).await.unwrap();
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
    eventually("all are back", async || {
        quorum.health().await.is_ok_and(|health| health.nodes.iter().all(Result::is_ok))
    })
    .await;
}

/// One server after the other is restarted when the last one grants again.
#[tokio::test]
async fn the_quarantine_of_a_minority_is_not_that_of_the_quorum() {
    let mut servers = [(); 3].map(|()| RedisServer::start());
    let connect = async |server: &RedisServer| RedisBackend::connect(server.url()).await.unwrap();
    let nodes = futures::future::join_all(servers.iter().map(connect)).await;
    let quorum = QuorumBackend::new(nodes).unwrap();
    servers[2].restart_empty();
    eventually("it says for how long it grants nothing new", async || {
        let health = quorum.health().await.unwrap();
        assert_eq!(health.whole.quarantine, Duration::ZERO);
        health.nodes[2].as_ref().is_ok_and(|node| !node.quarantine.is_zero())
    })
    .await;
    eventually("it grants again", async || {
        let health = quorum.health().await.unwrap();
        health.nodes[2].as_ref().is_ok_and(|node| node.quarantine.is_zero())
    })
    .await;
}

#[tokio::test]
async fn a_preflight_names_the_node_of_each_finding() {
    let fit = ["--appendonly", "yes", "--appendfsync", "always"];
    let mut servers = [(); 3].map(|()| RedisServer::start_with(&fit));
    let quorum = QuorumBackend::connect(connecting(&servers)).await.unwrap();
    assert_eq!(quorum.preflight().await.findings(), []);

    servers[1].command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    servers[2].kill();
    let found = quorum.preflight().await;
    let [evicts, away] = found.findings() else { panic!("{found}") };
    assert_eq!((away.check, away.severity), (Check::Quorum, Severity::Warn));
    assert!(away.reason.starts_with("node 3 can't be checked: "), "{away}");
    assert_eq!((evicts.check, evicts.severity), (Check::Eviction, Severity::Warn));
    assert!(evicts.reason.starts_with("node 2 at "), "{evicts}");
    servers[0].kill();
    let error = quorum.preflight().await.or_refuse().unwrap_err();
    assert!(error.to_string().contains("a lock needs 2 of 3 nodes"), "{error}");
}

/// Under two names, or two prefixes. It has one vote anyway.
#[tokio::test]
async fn a_server_that_was_given_twice_is_found() {
    let servers = [(); 2].map(|()| RedisServer::start());
    let tcp = defaults(servers[0].tcp_url()).connect().await.unwrap();
    let [first, second] = [0, 1].map(|number| defaults(servers[number].url()).connect());
    let nodes = [first.await.unwrap(), second.await.unwrap(), tcp];
    let found = QuorumBackend::new(nodes).unwrap().preflight().await;
    let twice = found.findings().iter().find(|finding| finding.check == Check::Quorum).unwrap();
    assert!(twice.reason.starts_with("nodes 1 and 3 are the same server"), "{twice}");
    assert_eq!(twice.severity, Severity::Warn);

    let plain = PlainRedis::connect(defaults(servers[0].url())).await.unwrap();
    let quorum = QuorumBackend::new([plain.clone(), plain.clone(), plain]).unwrap();
    assert!(!quorum.preflight().await.is_fit(), "it has one vote of three");
}

#[tokio::test]
async fn servers_are_checked_behind_wrappers() {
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
