//! A server that is flushed while its holders are there.

use leasehold::{Release, backend::TryAcquire};

use super::*;
use crate::support::eventually;

/// Tries for a held key until the server is open again, and then finds it held.
async fn stays_held(backend: &dyn LockBackend, name: &str) {
    eventually("the server opens", async || {
        let tried = backend.try_acquire(&lease(name, 30)).await;
        assert!(!matches!(tried, Ok(TryAcquire::Granted(_))), "two hold `{name}`");
        matches!(backend.try_acquire(&lease("free", 1)).await, Ok(TryAcquire::Granted(_)))
    })
    .await;
    assert_eq!(expect_held(backend, &lease(name, 30)).await.reason, ContentionReason::Lease);
}

/// The other process has come first, so it does not remember the holder yet.
#[tokio::test(flavor = "multi_thread")]
async fn no_held_key_is_granted_after_a_flush() {
    for flush in [&["FLUSHALL"][..], &["FLUSHDB"], &["SWAPDB", "0", "1"]] {
        let (server, request) = (RedisServer::start(), lease("k", 30));
        let other = config(&server).connect().await.unwrap();
        let holder = config(&server).connect().await.unwrap();
        expect_granted(&other, &lease("other", 30)).await;
        expect_granted(&holder, &request).await;
        server.command(flush);
        stays_held(&other, "k").await;
        assert_eq!(holder.release(request.key(), request.id()).await.unwrap(), Release::Released);
    }
}
