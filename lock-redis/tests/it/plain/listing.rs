//! What an operator sees of plain keys.

use leasehold::{ErrorKind, ListRequest, LockBackend, Release, backend::AdminBackend};

use super::{ForeignClient, connect};
use crate::support::{RedisServer, exclusive, expect_granted, key};

#[tokio::test]
async fn keys_that_were_locked_here_are_listed_with_their_holder_of_now() {
    let server = RedisServer::start();
    let (plain, mut other) = (connect(&server).await, ForeignClient::new(&server));
    // With a hash tag, with glob characters, and with what looks like a part of our names.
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
async fn a_revoked_lease_stays_away_and_a_request_that_does_not_fit_says_so() {
    let server = RedisServer::start();
    let (plain, request) = (connect(&server).await, exclusive("k"));
    let token = expect_granted(&plain, &request).await.token;
    assert_eq!(plain.revoke(&key("k")).await.unwrap().leases, 1);
    let again = plain.try_acquire(&request).await.unwrap_err();
    assert_eq!(again.kind(), ErrorKind::IdReused);
    assert!(expect_granted(&plain, &exclusive("k")).await.token > token);
    let shared = plain.try_acquire(&crate::support::shared("k", 1, 2)).await.unwrap_err();
    assert!(shared.to_string().contains("shared leases: use `RedisBackend`"), "{shared}");
}
