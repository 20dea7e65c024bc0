//! Tests that an error or warning names the setting that caused it.

use std::future::pending;

use leasehold::Locker;
use leasehold_memory::MemoryBackend;
use leasehold_test_servers::Log;

use crate::support::secs;

#[tokio::test(start_paused = true)]
async fn only_expiry_without_renewal_suggests_keep_alive() {
    const ADVICE: &str = "remove its `ttl` of 30s, or add `keep_alive()`";
    let log = Log::start();
    let server = MemoryBackend::new();
    let locker = Locker::new(server.clone());

    let guard = locker.lock("a").ttl(secs(30)).await.unwrap();
    for error in [
        locker.lock("b").ttl(secs(30)).with(|_| pending::<()>()).await.unwrap_err(),
        locker.lock_all(["c", "d"]).ttl(secs(30)).with(|_| pending::<()>()).await.unwrap_err(),
        guard.finish().await.unwrap_err(),
    ] {
        assert!(error.to_string().contains(ADVICE), "{error}");
    }

    let revoked = locker.acquire("e").await.unwrap();
    locker.revoke("e").await.unwrap();
    let renewed = locker.acquire("f").await.unwrap();
    server.set_down(true);
    renewed.lost().await;

    for guard in [revoked, renewed] {
        assert!(!guard.finish().await.unwrap_err().to_string().contains("keep_alive"));
    }
    assert_eq!(log.count(ADVICE), 3);
}

#[tokio::test(start_paused = true)]
async fn contention_error_includes_the_wait() {
    let locker = Locker::new(MemoryBackend::new());
    let _held = locker.lock("b").keep_alive().await.unwrap();
    let scope = locker.reentrant();

    let (first, second) = tokio::join!(scope.acquire("b"), scope.acquire("b"));
    for error in [
        first.unwrap_err(),
        second.unwrap_err(),
        locker.acquire("b").await.unwrap_err(),
        locker.lock_all(["a", "b"]).await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("wait=`10s`"), "{error}");
        assert!(format!("{error:?}").contains("wait: 10s"), "{error:?}");
    }

    assert!(!locker.lock("b").fail_fast().await.unwrap_err().to_string().contains("wait="));
}
