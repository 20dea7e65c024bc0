//! Tests connections that the server or the backend closes.

use std::time::Duration;

use leasehold::{Extension, LockBackend as _, Locker, Release, backend::AdminBackend as _};

use crate::support::{
    RedisServer, connections, exclusive, expect_granted, key, long_ttl, server::until,
    without_recovery,
};

#[tokio::test]
async fn calls_succeed_after_the_server_closes_idle_connections() {
    let server = RedisServer::start_with(&["--timeout", "1"]);
    let backend = without_recovery(&server)
        .runtime(leasehold::Runtime::tokio())
        .lanes(4)
        .connect()
        .await
        .unwrap();
    let locker = Locker::new(backend.clone());
    let lease = exclusive("mine");
    let other = exclusive("other");
    assert_eq!(locker.list("").await.unwrap().len(), 0);
    expect_granted(&backend, &lease).await;
    expect_granted(&backend, &other).await;

    for noticed in [false, true] {
        // This blocks the backend's executor, so it finds a closed connection only by writing.
        until("the server has closed all connections", || connections(&server).is_empty());
        if noticed {
            backend.runtime().sleep(Duration::from_millis(10)).await;
            // `revoke` is never retried, so its success shows that no closed connection was used.
            assert_eq!(backend.revoke(&key("other")).await.unwrap().leases, 1);
        }

        for number in 0..16 {
            expect_granted(&backend, &exclusive(&format!("{noticed} {number}"))).await;
        }
        let extended = backend.extend(lease.key(), lease.id(), long_ttl()).await.unwrap();
        assert_eq!(extended, Extension::Extended);
        assert!(backend.inspect(lease.key()).await.unwrap().is_locked());
        assert!(!locker.list("mine").await.unwrap().is_empty());
    }

    until("the server has closed all connections", || connections(&server).is_empty());
    assert_eq!(backend.release(lease.key(), lease.id()).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn acquire_and_release_succeed_while_connections_are_killed() {
    let server = RedisServer::start();
    let locker = Locker::new(without_recovery(&server).connect().await.unwrap());

    for round in 0..200 {
        if round % 10 == 0 {
            server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
        }
        let guard = locker.lock(format!("{}", round % 7)).await.unwrap();

        if round % 10 == 5 {
            server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
        }
        assert_eq!(guard.release().await.unwrap(), Release::Released);
    }
}

/// A slow listing must not delay the responses to lock operations.
#[tokio::test]
async fn list_uses_a_separate_connection() {
    let server = RedisServer::start();
    let backend = without_recovery(&server).lanes(1).connect().await.unwrap();
    expect_granted(&backend, &exclusive("k")).await;
    assert_eq!(connections(&server).len(), 1);

    let locker = Locker::new(backend);
    for _ in 0..2 {
        assert_eq!(locker.list("").await.unwrap().len(), 1);
        assert_eq!(connections(&server).len(), 2);
    }
}

/// A service that connects for each request must not exhaust `maxclients`.
#[tokio::test]
async fn connections_close_with_the_last_locker() {
    let server = RedisServer::start();
    let config = without_recovery(&server).ticket_ttl(Duration::from_secs(60));
    let backend = config.connect().await.unwrap();
    let runtime = backend.runtime().clone();
    let locker = Locker::new(backend);

    drop(locker.lock("k").await.unwrap());
    while server.command(&["PUBSUB", "CHANNELS"]).list().is_empty() {
        runtime.sleep(Duration::from_millis(5)).await;
    }

    assert!(locker.shutdown(Duration::from_secs(5)).await.is_clean());
    drop(locker);

    let dropped = runtime.now();
    while !connections(&server).is_empty() {
        runtime.sleep(Duration::from_millis(5)).await;
        assert!(runtime.now().since(dropped) < Duration::from_secs(10), "connections stay open");
    }
}
