//! Tests that every kind of wait survives an outage during which it starts.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{Backoff, Locker, wrap::QuorumBackend};
use leasehold_redis::{PlainRedis, RedisBackend};

use crate::support::{RedisServer, defaults, runtime};

const WAIT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn wait_that_starts_while_servers_are_paused_is_granted() {
    let servers = [(); 3].map(|()| RedisServer::start());
    // The pause below lasts for several response timeouts.
    let config = |n: usize| defaults(servers[n].url()).response_timeout(Duration::from_millis(500));
    let nodes: Vec<RedisBackend> =
        join_all((0..3).map(async |n| config(n).connect().await.unwrap())).await;
    let single = Locker::new(nodes[0].clone());
    let plain = Locker::new(PlainRedis::connect(config(0).prefix("plain")).await.unwrap());
    let all = Locker::new(QuorumBackend::all(nodes.clone()).unwrap());
    let quorum = Locker::new(QuorumBackend::new(nodes).unwrap());

    for locker in [&single, &plain, &all, &quorum] {
        locker.lock("first").wait(WAIT).await.unwrap().finish().await.unwrap();
        let debug = format!("{locker:?}");
        assert!(debug.len() < 200, "{debug}");
    }

    servers[..2].iter().for_each(RedisServer::pause);
    let waits = [
        single.lock("queue"),
        single.lock("backoff").backoff(Backoff::default()),
        plain.lock("plain"),
        quorum.lock("quorum"),
        all.lock("all"),
    ];
    let waits = waits.map(|request| tokio::spawn(request.wait(WAIT).acquire()));
    let multi_key = tokio::spawn(single.lock_all(["a", "b"]).wait(WAIT).acquire());
    runtime().sleep(Duration::from_secs(2)).await;

    servers[..2].iter().for_each(RedisServer::resume);
    for wait in waits {
        wait.await.unwrap().unwrap().finish().await.unwrap();
    }
    multi_key.await.unwrap().unwrap().finish().await.unwrap();
}
