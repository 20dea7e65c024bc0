//! Tests which operations are retried after a truncated response.

use leasehold::{
    Downgrade, Effect, ErrorKind, Extension, LockBackend as _, Release,
    backend::{AdminBackend as _, DowngradeBackend as _},
};
use leasehold_redis::{PlainRedis, RedisBackend};

use crate::support::{
    RedisServer, Relay, exclusive, expect_granted, expect_held, key, long_ttl, shared,
    without_recovery_at,
};

/// Connects a backend through a relay, and loads all scripts.
async fn start() -> (RedisServer, Relay, RedisBackend) {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let config = RedisBackend::builder(relay.url()).without_quarantine().lanes(1);
    let timeout = std::time::Duration::from_secs(5);
    let backend = config.response_timeout(timeout).connection_timeout(timeout).connect().await;

    // Otherwise the truncated response would only be a `NOSCRIPT` error.
    let backend = backend.unwrap();
    let warm = exclusive("warm");
    expect_granted(&backend, &warm).await;
    backend.extend(warm.key(), warm.id(), long_ttl()).await.unwrap().or_lost().unwrap();
    backend.inspect(warm.key()).await.unwrap();
    assert_eq!(backend.downgrade(warm.key(), warm.id()).await.unwrap(), Downgrade::Downgraded);
    backend.revoke(warm.key()).await.unwrap();
    backend.release(warm.key(), warm.id()).await.unwrap();
    (server, relay, backend)
}

#[tokio::test]
async fn lease_operations_are_retried_idempotently() {
    let (_server, relay, backend) = start().await;

    for request in [exclusive("x"), shared("s", 1, 3)] {
        let key = request.key();
        let id = request.id();
        relay.cut_an_answer();
        expect_granted(&backend, &request).await;

        relay.cut_an_answer();
        assert_eq!(backend.extend(key, id, long_ttl()).await.unwrap(), Extension::Extended);

        relay.cut_an_answer();
        assert_eq!(backend.inspect(key).await.unwrap().leases.len(), 1);

        if request.mode().is_exclusive() {
            relay.cut_an_answer();
            assert_eq!(backend.downgrade(key, id).await.unwrap(), Downgrade::Downgraded);
        }

        relay.cut_an_answer();
        assert_eq!(backend.release(key, id).await.unwrap(), Release::Released);
        assert_eq!(relay.uncut(), 0);

        // A second call is not a retry, so it finds the lease gone.
        assert_eq!(backend.release(key, id).await.unwrap(), Release::NotHeld);
        assert!(!backend.inspect(key).await.unwrap().is_locked());
    }
}

#[tokio::test]
async fn id_of_a_retried_acquire_gets_a_tombstone() {
    let (_server, relay, backend) = start().await;
    let request = exclusive("k");

    relay.cut_an_answer();
    expect_granted(&backend, &request).await;
    backend.release(request.key(), request.id()).await.unwrap();

    // Push the id out of the record, which stores only the last few.
    for _ in 0..5 {
        let other = exclusive("k");
        expect_granted(&backend, &other).await;
        backend.release(other.key(), other.id()).await.unwrap();
    }

    let error = backend.try_acquire(&request).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::IdReused);
}

#[tokio::test]
async fn retried_release_of_a_revoked_lease_returns_not_held() {
    let (_server, relay, backend) = start().await;
    let request = exclusive("k");
    expect_granted(&backend, &request).await;
    backend.revoke(request.key()).await.unwrap();

    relay.cut_an_answer();
    assert_eq!(backend.release(request.key(), request.id()).await.unwrap(), Release::NotHeld);
}

#[tokio::test]
async fn retried_release_of_a_revoked_plain_lease_returns_not_held() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let backend = PlainRedis::connect(without_recovery_at(relay.url()).lanes(1)).await.unwrap();
    let request = exclusive("k");
    expect_granted(&backend, &request).await;
    backend.revoke(request.key()).await.unwrap();

    // Load the release script.
    backend.release(&key("warm"), request.id()).await.unwrap();

    relay.cut_an_answer();
    assert_eq!(backend.release(request.key(), request.id()).await.unwrap(), Release::NotHeld);
}

/// A retry could revoke the next holder's lease. The truncated response counts as a broken
/// connection, not as a protocol error.
#[tokio::test]
async fn revoke_is_never_retried() {
    let (server, relay, backend) = start().await;
    expect_granted(&backend, &exclusive("k")).await;

    relay.cut_an_answer();
    server.command(&["CONFIG", "RESETSTAT"]);
    let error = backend.revoke(&key("k")).await.unwrap_err();
    assert_eq!(
        (error.kind(), error.effect()),
        (ErrorKind::Unavailable, Effect::Unknown),
        "{error:?}"
    );
    assert_eq!(server.calls("eval") + server.calls("evalsha"), 1);

    let next = exclusive("k");
    expect_granted(&backend, &next).await;
    expect_held(&backend, &exclusive("k")).await;
}
