//! Tests `list` and `revoke` on plain keys.

use std::time::Duration;

use leasehold::{
    ErrorKind, ListRequest, LockBackend, Locker, Loss, Release, backend::AdminBackend, timeout_at,
};

use super::{ForeignClient, connect};
use crate::support::{RedisServer, eventually, exclusive, expect_granted, key, runtime};

#[tokio::test]
async fn list_shows_the_current_holder_of_previously_locked_keys() {
    let server = RedisServer::start();
    let plain = connect(&server).await;
    let mut other = ForeignClient::new(&server);

    // These keys contain hash tags, glob characters, and the suffix of our metadata keys.
    for name in ["a{b}c", "{b}", "b", "a*[x]?\\", "a}:plain"] {
        let request = exclusive(name);
        expect_granted(&plain, &request).await;
        assert_eq!(plain.release(request.key(), request.id()).await.unwrap(), Release::Released);
        assert!(other.try_lock(name));
    }
    assert!(other.try_lock("never locked here"));

    let listed = async |prefix: &str| {
        let page = plain.list(&ListRequest::new(prefix).unwrap()).await.unwrap();
        assert!(page.keys.iter().all(|listed| listed.state.leases[0].holder.is_foreign()));
        page.keys.iter().map(|listed| listed.key.as_str().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(listed("").await, ["a*[x]?\\", "a{b}c", "a}:plain", "b", "{b}"]);
    assert_eq!(listed("a*").await, ["a*[x]?\\"]);
    assert_eq!(listed("{").await, ["{b}"]);
}

#[tokio::test]
async fn revoked_id_and_shared_request_are_rejected() {
    let server = RedisServer::start();
    let plain = connect(&server).await;
    let request = exclusive("k");
    let token = expect_granted(&plain, &request).await.token;

    assert_eq!(plain.revoke(&key("k")).await.unwrap().leases, 1);
    let retry_error = plain.try_acquire(&request).await.unwrap_err();
    assert_eq!(retry_error.kind(), ErrorKind::IdReused);
    assert!(expect_granted(&plain, &exclusive("k")).await.token > token);

    let shared = plain.try_acquire(&crate::support::shared("k", 1, 2)).await.unwrap_err();
    assert!(shared.to_string().contains("shared leases: use `RedisBackend`"), "{shared}");
}

/// The lease is not renewed, so only the message can tell its holder.
#[tokio::test]
async fn revoke_notifies_the_holder_in_another_process() {
    let server = RedisServer::start();
    let holder = Locker::new(connect(&server).await);
    holder.acquire("first").await.unwrap().finish().await.unwrap();
    eventually("the holder subscribes", async || server.subscribers("lh:revoked") == 1).await;
    let guard = holder.lock("k").ttl(Duration::from_secs(60)).await.unwrap();

    assert_eq!(connect(&server).await.revoke(&key("k")).await.unwrap().leases, 1);
    let runtime = runtime();
    let deadline = runtime.now() + Duration::from_secs(10);
    assert_eq!(timeout_at(runtime.clock(), deadline, guard.lost()).await.unwrap(), Loss::Revoked);
}
