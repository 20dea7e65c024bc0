//! Tests that a reentrant scope applies or rejects the options of a nested request.

use leasehold::{Backoff, ErrorKind};

use super::{Processes, ms, on_both};

#[tokio::test]
async fn nested_keep_alive_starts_renewal() {
    on_both(async |Processes { one, .. }| {
        let scope = one.reentrant();
        let outer = scope.lock("k").ttl(ms(1_000)).await.unwrap();

        let inner = scope.lock("k").ttl(ms(1_000)).keep_alive().await.unwrap();
        one.runtime().sleep(ms(2_500)).await;
        assert!(inner.is_valid(), "the lease was not renewed");
        drop((outer, inner));
    })
    .await;
}

/// The first renewal is scheduled from the time of the grant, not of the nested request.
#[tokio::test]
async fn late_nested_keep_alive_renews_before_expiry() {
    on_both(async |Processes { one, .. }| {
        let scope = one.reentrant();
        let outer = scope.lock("k").ttl(ms(1_500)).await.unwrap();

        one.runtime().sleep(ms(1_150)).await;
        let inner = scope.lock("k").ttl(ms(1_500)).keep_alive().await.unwrap();
        one.runtime().sleep(ms(1_000)).await;
        assert!(inner.is_valid(), "the lease was not renewed");
        drop((outer, inner));
    })
    .await;
}

#[tokio::test]
async fn nested_min_hold_cannot_exceed_the_outer_one() {
    on_both(async |Processes { one, .. }| {
        let scope = one.reentrant();
        let outer = scope.lock("k").min_hold(ms(100)).await.unwrap();
        drop(scope.lock("k").min_hold(ms(100)).await.unwrap());

        let error = scope.lock("k").min_hold(ms(200)).await.map(drop).unwrap_err();
        assert_eq!((error.kind(), error.argument()), (ErrorKind::Invalid, Some("min_hold")));
        drop(outer);
    })
    .await;
}

#[tokio::test]
async fn nested_acquire_succeeds_while_the_server_is_paused() {
    on_both(async |processes| {
        let scope = processes.one.reentrant();
        let outer = scope.acquire("k").await.unwrap();

        if let Some(server) = &processes.server {
            server.pause();
        }
        let inner = scope.acquire("k").await;
        let tried = scope.try_acquire("k").await;
        if let Some(server) = &processes.server {
            server.resume();
        }

        assert_eq!(inner.unwrap().token(), outer.token());
        assert_eq!(tried.unwrap().unwrap().token(), outer.token());
    })
    .await;
}

/// The release of a dropped guard is ordered before the locker's next request.
#[tokio::test]
async fn dropped_guard_does_not_block_its_own_locker() {
    on_both(async |Processes { one, .. }| {
        for _ in 0..20 {
            let scope = one.reentrant();
            drop(scope.acquire("k").await.unwrap());
            assert!(scope.try_acquire("k").await.unwrap().is_some(), "blocked by its own guard");

            drop(one.lock_all(["a", "b"]).await.unwrap());
            assert!(one.lock_all(["b", "c"]).try_acquire().await.unwrap().is_some());

            drop(one.acquire("a").await.unwrap());
            assert!(one.lock("a").fail_fast().await.is_ok());

            drop(one.acquire("a").await.unwrap());
            let polled = one.lock("a").backoff(Backoff::default()).fail_fast();
            assert!(polled.await.is_ok());

            let owner = one.election("o").label("first");
            assert!(owner.claim().await.unwrap());
            assert!(owner.resign_ownership().await.unwrap());
            let owner = owner.label("second");
            assert!(owner.claim().await.unwrap(), "blocked by its own earlier claim");
            assert_eq!(owner.owner().await.unwrap().unwrap().label(), Some("second"));
            assert!(owner.resign_ownership().await.unwrap());
        }
    })
    .await;
}
