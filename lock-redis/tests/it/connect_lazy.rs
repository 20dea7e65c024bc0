//! A backend that is made before its server is there.

use std::time::Duration;

use leasehold::{
    Capability, Effect, ErrorKind, LockBackend as _, Locker, Loss, fenced::FencedStore as _,
};
use leasehold_memory::MemoryBackend;
use leasehold_redis::{FencedRedis, PlainRedis, RedisConfig};

use crate::support::{RedisServer, cluster::Cluster, defaults, eventually};

const WAIT: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread")]
async fn a_program_starts_without_its_server_and_locks_once_that_is_there() {
    let mut server = RedisServer::start();
    server.kill();
    let backend = RedisConfig::new(server.url()).connect_lazy().unwrap();
    let locker = Locker::new(backend.clone());
    let away = locker.lock("k").wait(Duration::from_millis(100)).await.unwrap_err();
    assert_eq!((away.kind(), away.effect()), (ErrorKind::Unavailable, Effect::None), "{away}");
    assert!(away.to_string().contains("can't connect"), "{away}");
    assert_eq!(backend.health().await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(locker.health().await.unwrap_err().kind(), ErrorKind::Unavailable);

    let waiting = tokio::spawn(locker.lock("k").wait(WAIT));
    server.start_again();
    let guard = waiting.await.unwrap().unwrap();
    // It listens for revocations, though the locker asked for that before it was connected.
    let admin = Locker::new(defaults(server.url()).connect().await.unwrap());
    admin.revoke("k").await.unwrap();
    assert_ne!(guard.lost().await, Loss::Expired);
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_keys_and_a_fenced_store_start_without_their_server_too() {
    let mut server = RedisServer::start();
    server.kill();
    let locker = Locker::new(PlainRedis::connect_lazy(server.url()).unwrap());
    let store = FencedRedis::connect_lazy(server.url()).unwrap();
    let away = locker.try_acquire("k").await.unwrap_err();
    assert_eq!((away.kind(), away.effect()), (ErrorKind::Unavailable, Effect::None), "{away}");
    let fence = Locker::new(MemoryBackend::new()).acquire("k").await.unwrap().fence();
    let away = store.write("stock", fence, b"7").await.unwrap_err();
    assert_eq!((away.kind(), away.effect()), (ErrorKind::Unavailable, Effect::None), "{away}");

    let waiting = tokio::spawn(locker.lock("k").wait(WAIT));
    server.start_again();
    let guard = waiting.await.unwrap().unwrap();
    assert_eq!(server.command(&["EXISTS", "k"]).int(), 1);
    eventually("it stores", async || store.write("stock", guard.fence(), b"41").await.is_ok())
        .await;
    let stored = store.read("stock", guard.fence()).await.unwrap().or_lost().unwrap();
    assert_eq!(stored.as_deref(), Some(&b"41"[..]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_connect_refuses_is_refused_until_it_is_corrected() {
    assert_eq!(RedisConfig::new("nonsense").connect_lazy().unwrap_err().kind(), ErrorKind::Invalid);
    let server =
        RedisServer::start_with(&["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"]);
    let refusal = defaults(server.url()).connect().await.unwrap_err();
    let locker = Locker::new(defaults(server.url()).connect_lazy().unwrap());
    let refused = locker.lock("k").wait_forever().await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Unsupported);
    assert!(refused.to_string().contains("allkeys-lru"), "{refused}, and at once: {refusal}");
    server.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    eventually("it grants", async || locker.try_acquire("k").await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn several_keys_are_taken_in_turn_if_the_server_turns_out_to_be_a_cluster() {
    let cluster = Cluster::shared();
    let backend = defaults(cluster.url()).connect_lazy().unwrap();
    let locker = Locker::new(backend.clone());
    locker.lock_all(["late a", "late b"]).wait(WAIT).await.unwrap().finish().await.unwrap();
    assert!(!backend.capabilities().has(Capability::SeveralKeys));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locker_that_never_connected_shuts_down_cleanly() {
    let mut server = RedisServer::start();
    server.kill();
    let locker = Locker::new(RedisConfig::new(server.url()).connect_lazy().unwrap());
    locker.try_acquire("k").await.unwrap_err();
    let (waited, report) = tokio::join!(biased; locker.acquire("k"), locker.shutdown(WAIT));
    assert_eq!(waited.unwrap_err().kind(), ErrorKind::Closed);
    assert!(report.is_clean(), "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_try_succeeds_on_a_server_that_has_just_started() {
    let server = RedisServer::start();
    let locker = Locker::new(RedisConfig::new(server.url()).connect_lazy().unwrap());
    assert!(locker.try_acquire("k").await.unwrap().is_some());
    assert_eq!(locker.health().await.unwrap().quarantine, Duration::ZERO);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_host_runs_a_periodic_job_that_falls_into_a_restart() {
    let mut server = RedisServer::start();
    let connect = async |_| Locker::new(RedisConfig::new(server.url()).connect().await.unwrap());
    let hosts = futures::future::join_all((0..3).map(connect)).await;
    server.kill();
    let once = |host: &Locker| host.lock("report").min_hold(WAIT * 30).with(async |_| ());
    let jobs: Vec<_> = hosts.iter().map(once).map(tokio::spawn).collect();
    hosts[0].try_acquire("other").await.unwrap_err();
    server.start_again();
    let ended = futures::future::try_join_all(jobs).await.unwrap();
    let skipped = ended.iter().filter(|it| it.as_ref().is_err_and(leasehold::Error::is_contended));
    assert_eq!((ended.iter().flatten().count(), skipped.count()), (1, 2), "{ended:?}");
}
