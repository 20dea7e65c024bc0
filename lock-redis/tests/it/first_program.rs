//! Runs the README's first program with the default settings, on every kind of deployment.

use leasehold::{LockBackend, Locker, wrap::QuorumBackend};
use leasehold_redis::RedisBackend;

use crate::support::{RedisServer, cluster::Cluster, sentinels};

/// Runs the program twice, and asserts that the token increases and that the key ends up free.
async fn assert_runs_on(backend: impl LockBackend + 'static) {
    let locker = Locker::new(backend);
    let run = async || {
        let lock = locker.lock("report:daily").keep_alive();
        lock.with(async |lease| lease.token()).await.unwrap()
    };

    assert!(run().await < run().await);
    assert!(!locker.is_locked("report:daily").await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_program_runs_on_a_single_server() {
    let server = RedisServer::start();
    assert_runs_on(RedisBackend::connect(server.tcp_url()).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_program_runs_with_sentinels() {
    let (_primary, _replica, sentinels) = sentinels::watched();
    assert_runs_on(RedisBackend::connect(sentinels.url()).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_program_runs_on_a_cluster() {
    let cluster = Cluster::shared();
    assert_runs_on(RedisBackend::connect(cluster.url()).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_program_runs_on_a_quorum() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let urls = servers.each_ref().map(RedisServer::tcp_url);
    let nodes = urls.map(|url| move || RedisBackend::connect(url.clone()));
    assert_runs_on(QuorumBackend::connect(nodes).await.unwrap()).await;
}
