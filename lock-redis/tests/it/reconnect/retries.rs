//! What is sent again because its answer was cut off, and what never is.

use leasehold::{
    Downgrade, Effect, ErrorKind, Extension, LockBackend as _, Release,
    backend::{AdminBackend as _, DowngradeBackend as _},
};
use leasehold_redis::{PlainRedis, RedisBackend};

use crate::support::{
    RedisServer, Relay, exclusive, expect_granted, expect_held, key, long_ttl, shared,
    without_recovery_at,
};

/// The first answer from now on ends in its middle, with its connection.
async fn start() -> (RedisServer, Relay, RedisBackend) {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let config = RedisBackend::builder(relay.url()).without_quarantine().lanes(1);
    let patient = std::time::Duration::from_secs(5);
    let backend = config.response_timeout(patient).connection_timeout(patient).connect().await;
    // Otherwise the answer that is cut would only say that the server lacks the script.
    let (backend, warm) = (backend.unwrap(), exclusive("warm"));
    expect_granted(&backend, &warm).await;
    backend.extend(warm.key(), warm.id(), long_ttl()).await.unwrap().or_lost().unwrap();
    backend.inspect(warm.key()).await.unwrap();
    assert_eq!(backend.downgrade(warm.key(), warm.id()).await.unwrap(), Downgrade::Downgraded);
    backend.revoke(warm.key()).await.unwrap();
    backend.release(warm.key(), warm.id()).await.unwrap();
    (server, relay, backend)
}

#[tokio::test]
async fn operations_on_a_lease_are_repeated_and_answered_as_if_sent_once() {
    let (_server, relay, backend) = start().await;
    for request in [exclusive("x"), shared("s", 1, 3)] {
        let (key, id) = (request.key(), request.id());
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
        // Only the copy of one release counts as its answer.
        assert_eq!(backend.release(key, id).await.unwrap(), Release::NotHeld);
        assert!(!backend.inspect(key).await.unwrap().is_locked());
    }
}

/// The record remembers three released ids by itself.
#[tokio::test]
async fn an_id_that_was_written_twice_is_remembered_beyond_the_record() {
    let (_server, relay, backend) = start().await;
    let request = exclusive("k");
    relay.cut_an_answer();
    expect_granted(&backend, &request).await;
    backend.release(request.key(), request.id()).await.unwrap();
    for _ in 0..5 {
        let other = exclusive("k");
        expect_granted(&backend, &other).await;
        backend.release(other.key(), other.id()).await.unwrap();
    }
    let error = backend.try_acquire(&request).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::IdReused);
}

#[tokio::test]
async fn a_release_that_finds_a_lease_ended_or_revoked_says_so_when_it_is_repeated() {
    let (_server, relay, backend) = start().await;
    let request = exclusive("k");
    expect_granted(&backend, &request).await;
    backend.revoke(request.key()).await.unwrap();
    relay.cut_an_answer();
    assert_eq!(backend.release(request.key(), request.id()).await.unwrap(), Release::NotHeld);
}

#[tokio::test]
async fn a_repeated_release_of_a_revoked_lease_on_a_plain_key_finds_it_not_held() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let backend = PlainRedis::connect(without_recovery_at(relay.url()).lanes(1)).await.unwrap();
    let request = exclusive("k");
    expect_granted(&backend, &request).await;
    backend.revoke(request.key()).await.unwrap();
    backend.release(&key("warm"), request.id()).await.unwrap();
    relay.cut_an_answer();
    assert_eq!(backend.release(request.key(), request.id()).await.unwrap(), Release::NotHeld);
}

/// A second copy would take the key from whoever came next. And half an answer is a broken
/// connection, no strange reply.
#[tokio::test]
async fn a_revocation_is_never_repeated() {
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
