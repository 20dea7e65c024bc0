//! Tests `detach` and `resume` between processes, including across server restarts.

use std::time::Duration;

use leasehold::{Handover, Locker};

use crate::support::{RedisServer, cluster::Cluster, defaults, eventually};

const WAIT: Duration = Duration::from_secs(20);

async fn connect_locker(url: String) -> Locker {
    Locker::new(defaults(url).connect().await.unwrap())
}

async fn lock_and_detach(web: &Locker, key: &str) -> Handover {
    web.lock(key).ttl(WAIT * 3).await.unwrap().detach().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn resumed_lock_survives_sender_shutdown_and_empty_restart() {
    let mut server = RedisServer::start();
    let (web, worker, other) = tokio::join!(
        connect_locker(server.url()),
        connect_locker(server.url()),
        connect_locker(server.url())
    );

    let handover = lock_and_detach(&web, "k").await;
    assert!(web.shutdown(WAIT).await.is_clean());
    let guard = worker.resume(handover.clone()).keep_alive().await.unwrap();

    server.restart_empty();
    assert!(other.resume(handover).wait(WAIT).await.unwrap_err().is_lease_lost());

    eventually("the lease is reclaimed", async || other.is_locked("k").await.unwrap()).await;
    assert_eq!(other.inspect("k").await.unwrap().leases[0].token, guard.token());
    guard.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn detached_lease_is_not_reclaimed_by_its_sender() {
    let mut server = RedisServer::start();
    let (web, worker) = tokio::join!(connect_locker(server.url()), connect_locker(server.url()));

    let in_transit = lock_and_detach(&web, "on its way").await;
    worker.resume(lock_and_detach(&web, "done").await).await.unwrap().finish().await.unwrap();

    server.restart_empty();
    // Once this lock is granted, the sender has reconnected and finished reclaiming.
    let _back = web.lock("back").wait(WAIT).await.unwrap();

    assert!(worker.resume(in_transit).wait(WAIT).await.unwrap_err().is_lease_lost());
    for key in ["on its way", "done"] {
        assert!(!worker.is_locked(key).await.unwrap(), "{key}");
    }
}

/// The server restarts with a snapshot from before the first `resume`, and the handover is
/// delivered a second time.
#[tokio::test(flavor = "multi_thread")]
async fn second_resume_fails_even_if_the_server_lost_the_first() {
    let mut server = RedisServer::start();
    let (web, first, second) = tokio::join!(
        connect_locker(server.url()),
        connect_locker(server.url()),
        connect_locker(server.url())
    );
    let handover = lock_and_detach(&web, "k").await;
    let kept = lock_and_detach(&web, "kept").await;

    server.command(&["SAVE"]);
    let guard = first.resume(handover.clone()).await.unwrap();
    server.kill();
    server.start_again();

    assert!(second.resume(handover).wait(WAIT).await.unwrap_err().is_lease_lost());
    guard.finish().await.unwrap();

    second.resume(kept).await.unwrap().finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn detach_and_resume_work_in_a_cluster() {
    let cluster = Cluster::shared();
    let (web, worker) = tokio::join!(connect_locker(cluster.url()), connect_locker(cluster.url()));

    let handover = lock_and_detach(&web, "handed over").await;
    worker.resume(handover).await.unwrap().finish().await.unwrap();
}
