//! A lock moves to another process, also while its server restarts.

use std::time::Duration;

use leasehold::{Handover, Locker};

use crate::support::{RedisServer, cluster::Cluster, defaults, eventually};

const WAIT: Duration = Duration::from_secs(20);

async fn process(url: String) -> Locker {
    Locker::new(defaults(url).connect().await.unwrap())
}

async fn detached(web: &Locker, key: &str) -> Handover {
    web.lock(key).ttl(WAIT * 3).await.unwrap().detach().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_lock_outlives_its_giver_and_a_restart_without_data() {
    let mut server = RedisServer::start();
    let (web, worker, other) =
        tokio::join!(process(server.url()), process(server.url()), process(server.url()));
    let handover = detached(&web, "k").await;
    assert!(web.shutdown(WAIT).await.is_clean());
    let guard = worker.resume(handover.clone()).keep_alive().await.unwrap();
    server.restart_empty();
    assert!(other.resume(handover).wait(WAIT).await.unwrap_err().is_lease_lost());
    eventually("it is reclaimed", async || other.is_locked("k").await.unwrap()).await;
    assert_eq!(other.inspect("k").await.unwrap().leases[0].token, guard.token());
    guard.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_giver_reclaims_nothing_that_it_has_detached() {
    let mut server = RedisServer::start();
    let (web, worker) = tokio::join!(process(server.url()), process(server.url()));
    let on_its_way = detached(&web, "on its way").await;
    worker.resume(detached(&web, "done").await).await.unwrap().finish().await.unwrap();
    server.restart_empty();
    // The giver is back, and has reclaimed all that it would.
    let _back = web.lock("back").wait(WAIT).await.unwrap();
    assert!(worker.resume(on_its_way).wait(WAIT).await.unwrap_err().is_lease_lost());
    for key in ["on its way", "done"] {
        assert!(!worker.is_locked(key).await.unwrap(), "{key}");
    }
}

/// The server comes back as it was before the first `resume`, and the message is delivered again.
#[tokio::test(flavor = "multi_thread")]
async fn a_handover_is_resumed_once_though_the_server_has_lost_that() {
    let mut server = RedisServer::start();
    let (web, first, second) =
        tokio::join!(process(server.url()), process(server.url()), process(server.url()));
    let (handover, kept) = (detached(&web, "k").await, detached(&web, "kept").await);
    server.command(&["SAVE"]);
    let guard = first.resume(handover.clone()).await.unwrap();
    server.kill();
    server.start_again();
    assert!(second.resume(handover).wait(WAIT).await.unwrap_err().is_lease_lost());
    guard.finish().await.unwrap();
    second.resume(kept).await.unwrap().finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_is_handed_over_in_a_cluster() {
    let cluster = Cluster::shared();
    let (web, worker) = tokio::join!(process(cluster.url()), process(cluster.url()));
    let handover = detached(&web, "handed over").await;
    worker.resume(handover).await.unwrap().finish().await.unwrap();
}
