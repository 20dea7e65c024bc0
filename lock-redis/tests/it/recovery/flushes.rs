//! Tests recovery when a server is flushed while its holders are connected.

use leasehold::{Release, backend::TryAcquire};

use super::*;
use crate::support::eventually;

/// Asserts that the key is not granted during the quarantine, and is held by a lease afterwards.
async fn assert_stays_held(backend: &dyn LockBackend, name: &str) {
    eventually("the quarantine ends", async || {
        let outcome = backend.try_acquire(&lease(name, 30)).await;
        assert!(!matches!(outcome, Ok(TryAcquire::Granted(_))), "`{name}` has two holders");
        matches!(backend.try_acquire(&lease("free", 1)).await, Ok(TryAcquire::Granted(_)))
    })
    .await;

    assert_eq!(expect_held(backend, &lease(name, 30)).await.reason, ContentionReason::Lease);
}

/// `other` registers first, so it does not know of the holder yet.
#[tokio::test(flavor = "multi_thread")]
async fn no_held_key_is_granted_after_a_flush() {
    for flush in [&["FLUSHALL"][..], &["FLUSHDB"], &["SWAPDB", "0", "1"]] {
        let server = RedisServer::start();
        let request = lease("k", 30);
        let other = config(&server).connect().await.unwrap();
        let holder = config(&server).connect().await.unwrap();
        expect_granted(&other, &lease("other", 30)).await;
        expect_granted(&holder, &request).await;

        server.command(flush);
        assert_stays_held(&other, "k").await;
        assert_eq!(holder.release(request.key(), request.id()).await.unwrap(), Release::Released);
    }
}
