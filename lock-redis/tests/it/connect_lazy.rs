//! Tests `connect_lazy`, which creates a backend before its server is reachable.

use std::time::Duration;

use leasehold::{
    Capability, Effect, ErrorKind, LockBackend as _, Locker, Loss, fenced::FencedStore as _,
};
use leasehold_memory::MemoryBackend;
use leasehold_redis::{FencedRedis, PlainRedis, RedisConfig};

use crate::support::{RedisServer, cluster::Cluster, defaults, eventually};

const WAIT: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread")]
async fn lock_is_granted_once_the_server_starts() {
    let mut server = RedisServer::start();
    server.kill();
    let backend = RedisConfig::new(server.url()).connect_lazy().unwrap();
    let locker = Locker::new(backend.clone());

    let error = locker.lock("k").wait(Duration::from_millis(100)).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
    assert!(error.to_string().contains("can't connect"), "{error}");
    assert_eq!(backend.health().await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(locker.health().await.unwrap_err().kind(), ErrorKind::Unavailable);

    let waiting = tokio::spawn(locker.lock("k").wait(WAIT));
    server.start_again();
    let guard = waiting.await.unwrap().unwrap();

    // The locker requested revocation notices before it was connected, and still receives them.
    let admin = Locker::new(defaults(server.url()).connect().await.unwrap());
    admin.revoke("k").await.unwrap();
    assert_ne!(guard.lost().await, Loss::Expired);
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_redis_and_fenced_redis_work_once_the_server_starts() {
    let mut server = RedisServer::start();
    server.kill();
    let locker = Locker::new(PlainRedis::connect_lazy(server.url()).unwrap());
    let store = FencedRedis::connect_lazy(server.url()).unwrap();

    let error = locker.try_acquire("k").await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");

    let fence = Locker::new(MemoryBackend::new()).acquire("k").await.unwrap().fence();
    let error = store.write("stock", fence, b"7").await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");

    let waiting = tokio::spawn(locker.lock("k").wait(WAIT));
    server.start_again();
    let guard = waiting.await.unwrap().unwrap();
    assert_eq!(server.command(&["EXISTS", "k"]).int(), 1);

    eventually("a write succeeds", async || {
        store.write("stock", guard.fence(), b"41").await.is_ok()
    })
    .await;
    let stored = store.read("stock", guard.fence()).await.unwrap().or_lost().unwrap();
    assert_eq!(stored.as_deref(), Some(&b"41"[..]));
}

#[tokio::test(flavor = "multi_thread")]
async fn unsafe_server_is_rejected_until_it_is_reconfigured() {
    assert_eq!(RedisConfig::new("nonsense").connect_lazy().unwrap_err().kind(), ErrorKind::Invalid);

    let server =
        RedisServer::start_with(&["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"]);
    let eager_error = defaults(server.url()).connect().await.unwrap_err();
    let locker = Locker::new(defaults(server.url()).connect_lazy().unwrap());
    let error = locker.lock("k").wait_forever().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported);
    assert!(
        error.to_string().contains("allkeys-lru"),
        "{error}, and from `connect`: {eager_error}"
    );

    server.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    eventually("locks are granted", async || locker.try_acquire("k").await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_all_works_if_the_server_turns_out_to_be_a_cluster() {
    let cluster = Cluster::shared();
    let backend = defaults(cluster.url()).connect_lazy().unwrap();
    let locker = Locker::new(backend.clone());

    locker.lock_all(["late a", "late b"]).wait(WAIT).await.unwrap().finish().await.unwrap();
    assert!(!backend.capabilities().has(Capability::SeveralKeys));
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_is_clean_if_the_locker_never_connected() {
    let mut server = RedisServer::start();
    server.kill();
    let locker = Locker::new(RedisConfig::new(server.url()).connect_lazy().unwrap());
    locker.try_acquire("k").await.unwrap_err();

    let (waited, report) = tokio::join!(biased; locker.acquire("k"), locker.shutdown(WAIT));
    assert_eq!(waited.unwrap_err().kind(), ErrorKind::Closed);
    assert!(report.is_clean(), "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn first_try_acquire_succeeds_on_a_newly_started_server() {
    let server = RedisServer::start();
    let locker = Locker::new(RedisConfig::new(server.url()).connect_lazy().unwrap());

    assert!(locker.try_acquire("k").await.unwrap().is_some());
    assert_eq!(locker.health().await.unwrap().quarantine, Duration::ZERO);
}

#[tokio::test(flavor = "multi_thread")]
async fn job_with_min_hold_runs_on_one_host_across_a_restart() {
    let mut server = RedisServer::start();
    let connect = async |_| Locker::new(RedisConfig::new(server.url()).connect().await.unwrap());
    let hosts = futures::future::join_all((0..3).map(connect)).await;

    server.kill();
    let run_once = |host: &Locker| host.lock("report").min_hold(WAIT * 30).with(async |_| ());
    let jobs: Vec<_> = hosts.iter().map(run_once).map(tokio::spawn).collect();
    hosts[0].try_acquire("other").await.unwrap_err();

    server.start_again();
    let results = futures::future::try_join_all(jobs).await.unwrap();
    let skipped =
        results.iter().filter(|result| result.as_ref().is_err_and(leasehold::Error::is_contended));
    assert_eq!((results.iter().flatten().count(), skipped.count()), (1, 2), "{results:?}");
}
