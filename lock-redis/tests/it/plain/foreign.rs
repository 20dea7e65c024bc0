//! Tests that our locks and those of other libraries exclude each other, and never modify each
//! other.

use leasehold::{
    ContentionReason, ErrorKind, Extension, Holder, LeaseInfo, LockBackend, Locker, Release,
    backend::AdminBackend,
};

use super::{ForeignClient, connect, expire};
use crate::support::{RedisServer, exclusive, expect_granted, expect_held, key, long_ttl};

#[tokio::test]
async fn late_release_does_not_free_another_librarys_lock() {
    let server = RedisServer::start();
    let plain = connect(&server).await;
    let mut other = ForeignClient::new(&server);

    assert!(other.try_lock("order:7"));
    let request = exclusive("order:7");
    let held = expect_held(&plain, &request).await;
    assert_eq!(held.reason, ContentionReason::Lease);
    assert!(held.retry_after.is_some());
    let label = other.value[..16].to_owned();
    assert_eq!(held.holders, [Holder::foreign(label)]);

    expire(&server, "order:7");
    let grant = expect_granted(&plain, &request).await;
    assert!(!other.unlock("order:7") && !other.try_lock("order:7"));
    assert_eq!(plain.inspect(&key("order:7")).await.unwrap().leases[0].token, grant.token);

    expire(&server, "order:7");
    assert!(other.try_lock("order:7"));
    let extended = plain.extend(request.key(), request.id(), long_ttl()).await.unwrap();
    assert_eq!(extended, Extension::Lost);
    assert_eq!(plain.release(request.key(), request.id()).await.unwrap(), Release::NotHeld);
    assert!(other.unlock("order:7"), "the other library's lock was modified");
}

/// Only an operator can free such a key.
#[tokio::test]
async fn error_suggests_deletion_only_for_a_foreign_lock_without_ttl() {
    let server = RedisServer::start();
    let locker = Locker::new(connect(&server).await);

    for (expiry, has_advice) in [(&[][..], true), (&["PX", "60000"], false)] {
        server.command(&[&["SET", "order:7", "worker-1:4711:5f2a"], expiry].concat());
        let error = locker.lock("order:7").fail_fast().await.unwrap_err().to_string();
        assert!(error.contains("held_by=`another client (worker-1:)`"), "{error}");
        assert_eq!(error.contains("Delete it only if it is a lock"), has_advice, "{error}");
    }
}

#[tokio::test]
async fn foreign_value_of_any_type_holds_the_key_and_is_unchanged() {
    let server = RedisServer::start();
    let plain = connect(&server).await;

    for (command, label) in [
        (&["HSET", "k", "5f2a:1", "1"][..], "hash"),
        (&["ZADD", "k", "1795000000", "5f2a"], "zset"),
        (&["SET", "k", "abcdefgh"], "abcd"),
        (&["SET", "k", "1"], ""),
    ] {
        server.command(command);
        let before = server.command(&["DUMP", "k"]);

        let request = exclusive("k");
        let holder = Holder::foreign(label);
        let held = expect_held(&plain, &request).await;
        assert_eq!((held.retry_after, &held.holders[..]), (None, &[holder.clone()][..]));
        let state = plain.inspect(request.key()).await.unwrap();
        assert_eq!(state.leases, [LeaseInfo::foreign(holder, None)]);

        let extended = plain.extend(request.key(), request.id(), long_ttl()).await.unwrap();
        assert_eq!(extended, Extension::Lost);
        assert_eq!(plain.release(request.key(), request.id()).await.unwrap(), Release::NotHeld);
        let error = plain.revoke(request.key()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Foreign);

        assert_eq!(
            (server.command(&["DUMP", "k"]), server.command(&["PTTL", "k"]).int()),
            (before, -1)
        );
        server.command(&["DEL", "k"]);
    }
}
