//! Our locks and those of other libraries block each other, and nobody touches the other's.

use leasehold::{
    ContentionReason, ErrorKind, Extension, Holder, LeaseInfo, LockBackend, Locker, Release,
    backend::AdminBackend,
};

use super::{ForeignClient, connect, expire};
use crate::support::{RedisServer, exclusive, expect_granted, expect_held, key, long_ttl};

#[tokio::test]
async fn a_late_release_ends_no_lock_of_another_library() {
    let server = RedisServer::start();
    let (plain, mut other) = (connect(&server).await, ForeignClient::new(&server));
    assert!(other.try_lock("order:7"));
    let mine = exclusive("order:7");
    let by = expect_held(&plain, &mine).await;
    assert_eq!(by.reason, ContentionReason::Lease);
    assert!(by.retry_after.is_some());
    let shown = other.value[..16].to_owned();
    assert_eq!(by.holders, [Holder::foreign(shown)]);

    expire(&server, "order:7");
    let grant = expect_granted(&plain, &mine).await;
    assert!(!other.unlock("order:7") && !other.try_lock("order:7"));
    assert_eq!(plain.inspect(&key("order:7")).await.unwrap().leases[0].token, grant.token);

    expire(&server, "order:7");
    assert!(other.try_lock("order:7"));
    let extended = plain.extend(mine.key(), mine.id(), long_ttl()).await.unwrap();
    assert_eq!(extended, Extension::Lost);
    assert_eq!(plain.release(mine.key(), mine.id()).await.unwrap(), Release::NotHeld);
    assert!(other.unlock("order:7"), "its lock was touched");
}

/// Nothing but a person can free such a key.
#[tokio::test]
async fn a_lock_without_an_end_is_named_with_the_way_out() {
    let server = RedisServer::start();
    let locker = Locker::new(connect(&server).await);
    for (end, told) in [(&[][..], true), (&["PX", "60000"], false)] {
        server.command(&[&["SET", "order:7", "worker-1:4711:5f2a"], end].concat());
        let error = locker.lock("order:7").fail_fast().await.unwrap_err().to_string();
        assert!(error.contains("held_by=`another client (worker-1:)`"), "{error}");
        assert_eq!(error.contains("Delete it only if it is a lock"), told, "{error}");
    }
}

#[tokio::test]
async fn whatever_stands_at_a_key_holds_it_and_stays_as_it_is() {
    let server = RedisServer::start();
    let plain = connect(&server).await;
    for (command, shown) in [
        (&["HSET", "k", "5f2a:1", "1"][..], "hash"),
        (&["ZADD", "k", "1795000000", "5f2a"], "zset"),
        (&["SET", "k", "abcdefgh"], "abcd"),
        (&["SET", "k", "1"], ""),
    ] {
        server.command(command);
        let before = server.command(&["DUMP", "k"]);
        let (request, holder) = (exclusive("k"), Holder::foreign(shown));
        let by = expect_held(&plain, &request).await;
        assert_eq!((by.retry_after, &by.holders[..]), (None, &[holder.clone()][..]));
        let state = plain.inspect(request.key()).await.unwrap();
        assert_eq!(state.leases, [LeaseInfo::foreign(holder, None)]);
        let extended = plain.extend(request.key(), request.id(), long_ttl()).await.unwrap();
        assert_eq!(extended, Extension::Lost);
        assert_eq!(plain.release(request.key(), request.id()).await.unwrap(), Release::NotHeld);
        let revoked = plain.revoke(request.key()).await.unwrap_err();
        assert_eq!(revoked.kind(), ErrorKind::Foreign);
        assert_eq!(
            (server.command(&["DUMP", "k"]), server.command(&["PTTL", "k"]).int()),
            (before, -1)
        );
        server.command(&["DEL", "k"]);
    }
}
