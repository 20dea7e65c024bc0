//! Tests `list` and `revoke` on plain keys.

use leasehold::{ErrorKind, ListRequest, LockBackend, Release, backend::AdminBackend};

use super::{ForeignClient, connect};
use crate::support::{RedisServer, exclusive, expect_granted, key};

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
