//! Tests that `Locker::shutdown` releases all leases in bounded time.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use leasehold::{
    __internal::with_refused_relogin, Effect, Error, ErrorKind, Locker, Loss, Release, Runtime,
    Timestamp,
};
use leasehold_memory::MemoryBackend;

use crate::support::{assert_free, key, manual_locker, ms, poll_until_stalled, secs, spawn};

#[tokio::test]
async fn shutdown_waits_for_running_bodies() {
    let (locker, _, clock) = manual_locker();
    let worker = locker.clone();
    let working = spawn(async move {
        let runtime = worker.runtime().clone();
        worker
            .lock("k")
            .ttl(secs(5))
            .keep_alive()
            .with(async |_| runtime.sleep(secs(20)).await)
            .await
    });
    clock.settle().await;

    let closing = locker.clone();
    let shutdown = spawn(async move {
        let report = closing.shutdown(secs(60)).await;
        (report, closing.runtime().now())
    });
    clock.advance(secs(100)).await;

    let (report, at) = shutdown.await.unwrap();
    assert!(report.is_clean(), "{report:?}");
    assert_eq!(at, Timestamp::ORIGIN + secs(20), "as soon as the body had ended");
    working.await.unwrap().unwrap();
    assert_free(&locker, "k").await;
}

#[tokio::test]
async fn shutdown_dequeues_waiters_and_rejects_new_requests() {
    let (locker, _, clock) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();
    let waiters: Vec<_> = (0..20)
        .map(|_| {
            let waiter = locker.clone();
            spawn(async move { waiter.lock("k").wait_forever().await.unwrap_err().kind() })
        })
        .collect();
    clock.settle().await;
    assert_eq!(locker.inspect("k").await.unwrap().waiters.len(), 20);

    let closing = locker.clone();
    let shutdown = spawn(async move { closing.shutdown(secs(5)).await });
    clock.settle().await;
    assert!(locker.inspect("k").await.unwrap().waiters.is_empty());
    for waiter in waiters {
        assert_eq!(waiter.await.unwrap(), ErrorKind::Closed);
    }
    assert_eq!(locker.acquire("other").await.unwrap_err().kind(), ErrorKind::Closed);
    assert!(guard.is_valid(), "existing guards stay valid");

    guard.release().await.unwrap();
    clock.settle().await;
    assert!(shutdown.await.unwrap().is_clean());
    assert_free(&locker, "k").await;
}

#[tokio::test]
async fn shutdown_keeps_the_key_of_a_holder_that_does_not_stop() {
    let (locker, _, clock) = manual_locker();
    let guard = locker.lock("stuck").keep_alive().await.unwrap();

    let closing = locker.clone();
    let shutdown = spawn(async move { closing.shutdown(secs(5)).await });
    // Holders are notified 500 ms before the timeout.
    clock.advance(ms(4_499)).await;
    assert!(guard.is_valid());

    clock.advance(secs(2)).await;
    let report = shutdown.await.unwrap();
    assert_eq!(report.taken_away.len(), 1);
    assert_eq!(report.taken_away[0].as_str(), "stuck");
    assert_eq!(report.unconfirmed, 0);
    assert_eq!(guard.loss(), Some(Loss::Shutdown));
    assert!(!guard.is_valid() && guard.remaining().is_zero());

    clock.advance(secs(600)).await;
    assert!(locker.is_locked("stuck").await.unwrap(), "the holder may still be working");

    guard.finish().await.unwrap();
    assert_free(&locker, "stuck").await;
}

#[tokio::test]
async fn shutdown_does_not_prolong_a_ttl_or_max_lifetime() {
    let (locker, _, clock) = manual_locker();
    let _fixed = locker.lock("fixed").ttl(secs(10)).await.unwrap();
    let _limited = locker.lock("limited").max_lifetime(secs(60)).await.unwrap();

    let closing = locker.clone();
    let shutdown = spawn(async move { closing.shutdown(secs(1)).await });
    clock.advance(secs(11)).await;
    assert_eq!(shutdown.await.unwrap().taken_away, [key("fixed"), key("limited")]);
    assert_free(&locker, "fixed").await;

    clock.advance(secs(49)).await;
    assert!(locker.is_locked("limited").await.unwrap());

    clock.advance(secs(31)).await;
    assert_free(&locker, "limited").await;
}

#[tokio::test]
async fn shutdown_cancels_a_body_and_frees_its_key() {
    let (locker, _, clock) = manual_locker();
    let working = spawn(locker.with("k", async |_| std::future::pending::<()>().await));
    clock.settle().await;

    let closing = locker.clone();
    let shutdown = spawn(async move { closing.shutdown(secs(5)).await });
    clock.advance(ms(4_500)).await;
    assert!(shutdown.is_finished(), "as soon as the body is dropped");
    assert!(working.await.unwrap().unwrap_err().is_lease_lost());
    assert_free(&locker, "k").await;
}

#[tokio::test]
async fn shutdown_frees_each_key_when_its_holder_stops() {
    let (memory, clock) = MemoryBackend::manual(1);
    let server = Arc::new(memory);
    let closing = Locker::new(Arc::clone(&server));
    let other = Locker::new(server);
    let guards =
        [closing.acquire("heeded").await.unwrap(), closing.acquire("stuck").await.unwrap()];

    let shutdown = spawn(async move { closing.shutdown(secs(5)).await });
    clock.advance(ms(4_500)).await;
    let [heeded, stuck] = guards;
    assert_eq!((heeded.loss(), stuck.loss()), (Some(Loss::Shutdown), Some(Loss::Shutdown)));

    clock.advance(ms(400)).await;
    assert!(other.is_locked("heeded").await.unwrap(), "the holder may still be working");

    drop(heeded);
    clock.settle().await;
    assert!(!other.is_locked("heeded").await.unwrap());
    assert!(other.is_locked("stuck").await.unwrap());

    clock.advance(ms(100)).await;
    assert_eq!(shutdown.await.unwrap().taken_away, [key("heeded"), key("stuck")]);
    assert!(other.is_locked("stuck").await.unwrap());

    drop(stuck);
    clock.settle().await;
    assert!(!other.is_locked("stuck").await.unwrap());
}

#[tokio::test]
async fn shutdown_with_zero_timeout_still_gives_notice() {
    let (memory, clock) = MemoryBackend::manual(1);
    let server = Arc::new(memory);
    let closing = Locker::new(Arc::clone(&server));
    let other = Locker::new(server);
    let stuck = closing.acquire("k").await.unwrap();

    let shutdown = spawn(async move { closing.shutdown(Duration::ZERO).await });
    clock.advance(ms(499)).await;
    assert_eq!(stuck.loss(), Some(Loss::Shutdown));
    assert!(other.is_locked("k").await.unwrap(), "the holder may still be working");
    assert!(!shutdown.is_finished());

    clock.advance(ms(1)).await;
    assert_eq!(shutdown.await.unwrap().taken_away, [key("k")]);
}

#[tokio::test]
async fn concurrent_shutdowns_share_the_notice_and_the_report() {
    let (memory, clock) = MemoryBackend::manual(1);
    let server = Arc::new(memory);
    let closing = Locker::new(Arc::clone(&server));
    let other = Locker::new(server);
    let _stuck = closing.lock("k").keep_alive().await.unwrap();

    let shutdowns = [secs(10), secs(30)].map(|timeout| {
        let closing = closing.clone();
        spawn(async move { closing.shutdown(timeout).await })
    });
    clock.advance(ms(9_900)).await;
    assert!(other.is_locked("k").await.unwrap(), "its holder has time to stop");

    clock.advance(secs(30)).await;
    for shutdown in shutdowns {
        assert_eq!(shutdown.await.unwrap().taken_away, [key("k")]);
    }

    // A third shutdown does not wait for a holder that was notified long ago.
    let last = spawn(async move { closing.shutdown(secs(60)).await });
    clock.advance(secs(1)).await;
    assert!(last.is_finished());
}

#[tokio::test]
async fn shutdown_returns_in_time_if_the_server_is_unresponsive() {
    let (locker, faults, clock) = manual_locker();
    let guard = locker.lock("k").await.unwrap();
    let dropped = locker.lock("dropped").await.unwrap();

    faults.drop_requests(true);
    drop(dropped);
    let closing = locker.clone();
    let shutdown = spawn(async move {
        let report = closing.shutdown(secs(5)).await;
        (report, closing.runtime().now())
    });
    clock.advance(secs(10)).await;
    assert!(shutdown.is_finished(), "within the timeout plus one `op_timeout`");

    let (report, at) = shutdown.await.unwrap();
    assert_eq!((report.taken_away.len(), report.unconfirmed), (1, 1));
    assert!(at <= Timestamp::ORIGIN + secs(6));
    assert_eq!(guard.loss(), Some(Loss::Shutdown));
}

#[tokio::test]
async fn taken_away_does_not_include_waiters() {
    let (locker, _, clock) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();
    let mut waiting = Box::pin(locker.lock("k").wait_forever().acquire());
    assert!(poll_until_stalled(waiting.as_mut()).is_none());
    clock.settle().await;

    let closing = locker.clone();
    let shutdown = spawn(async move { closing.shutdown(Duration::ZERO).await });
    clock.advance(secs(1)).await;
    assert_eq!(shutdown.await.unwrap().taken_away, [key("k")]);

    drop(guard);
    clock.settle().await;
    assert_free(&locker, "k").await;
}

#[tokio::test]
async fn shutdown_waits_for_a_release_in_flight() {
    let (locker, faults, _) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();
    faults.yields.store(3, Ordering::SeqCst);
    let releasing = spawn(guard.release());
    tokio::task::yield_now().await;

    assert!(locker.shutdown(secs(5)).await.is_clean());
    assert_free(&locker, "k").await;
    assert_eq!(releasing.await.unwrap().unwrap(), Release::Released);
}

#[tokio::test]
async fn unacknowledged_release_is_reported_as_unconfirmed() {
    let (locker, faults, clock) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();
    faults.drop_requests(true);
    let releasing = spawn(guard.release());
    clock.settle().await;

    let closing = locker.clone();
    let shutdown = spawn(async move { closing.shutdown(secs(5)).await });
    clock.advance(secs(10)).await;
    assert_eq!(shutdown.await.unwrap().unconfirmed, 1);
    assert!(releasing.await.unwrap().is_err());
}

#[tokio::test]
async fn grant_that_arrives_during_shutdown_is_released() {
    let (locker, _, clock) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();
    let waiter = locker.clone();
    let waiter = waiter.lock("k").min_hold(secs(20)).wait_forever();
    let waiter = spawn(waiter.acquire());
    clock.settle().await;

    let mut shutdown = Box::pin(locker.shutdown(secs(5)));
    assert!(poll_until_stalled(shutdown.as_mut()).is_none());

    // This release grants the key to the waiter, which has not run since the shutdown began.
    assert_eq!(guard.release().await.unwrap(), Release::Released);
    let error = waiter.await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Closed, Effect::Unknown));
    assert!(shutdown.await.is_clean());
    assert_free(&locker, "k").await;
}

/// A waiter's cancellation is attempted once. Only a held lease justifies waiting for the server.
#[tokio::test]
async fn shutdown_without_leases_does_not_wait_out_an_outage() {
    let (locker, faults, clock) = manual_locker();

    // This lease is dropped during an outage, and expires before the shutdown.
    let dropped = locker.lock("over").ttl(secs(2)).await.unwrap();
    faults.reject_with(Some("AWAY"));
    drop(dropped);
    clock.advance(secs(10)).await;
    faults.reject_with(None);

    faults.drop_requests(true);
    let candidate = spawn(locker.lock("k").wait_forever().acquire());
    clock.settle().await;
    faults.drop_requests(false);
    faults.reject_with(Some("AWAY"));

    let started = locker.runtime().now();
    let closing = locker.clone();
    let shutdown = spawn(async move {
        let report = closing.shutdown(secs(10)).await;
        (report, closing.runtime().now())
    });
    clock.advance(secs(20)).await;

    let (report, ended) = shutdown.await.unwrap();
    assert_eq!(ended, started, "the shutdown must return immediately");
    assert!(report.taken_away.is_empty());
    assert_eq!(candidate.await.unwrap().unwrap_err().kind(), ErrorKind::Closed);
}

#[tokio::test]
async fn shutdown_waits_for_a_release_that_failed_in_finish() {
    let (locker, faults, clock) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();
    faults.reject_with(Some("LOADING"));
    guard.finish().await.unwrap();

    let closing = locker.clone();
    let shutdown = spawn(async move { closing.shutdown(secs(20)).await });
    clock.advance(secs(5)).await;

    faults.reject_with(None);
    clock.advance(secs(5)).await;
    assert!(shutdown.await.unwrap().is_clean());
    assert!(!locker.is_locked("k").await.unwrap());
}

#[tokio::test]
async fn release_is_retried_after_failed_reauthentication() {
    let (server, clock) = MemoryBackend::manual(1);
    let locker = Locker::new(server.clone());
    let auth_error = || {
        with_refused_relogin(Error::new(ErrorKind::Denied, Effect::None, "wrong password"), true)
    };

    for is_awaited in [true, false] {
        let guard = locker.lock("k").await.unwrap();
        server.fail_next(auth_error());
        if is_awaited {
            drop(guard.release().await.unwrap_err());
        } else {
            drop(guard);
        }

        clock.advance(secs(2)).await;
        assert!(!locker.is_locked("k").await.unwrap());
    }
    assert!(locker.shutdown(secs(5)).await.is_clean());
}

#[tokio::test]
async fn unpolled_request_does_not_delay_shutdown() {
    let (runtime, clock) = Runtime::manual(1);
    let server = MemoryBackend::with_runtime(runtime);
    let locker = Locker::new(server.clone());
    let other = Locker::new(server);
    let _holder = other.lock("k").await.unwrap();
    let mut unpolled = Box::pin(locker.lock("k").wait_forever());
    assert!(poll_until_stalled(unpolled.as_mut()).is_none());

    let shutdown = spawn(async move { locker.shutdown(secs(10)).await });
    clock.advance(Duration::ZERO).await;
    assert!(shutdown.is_finished());
    assert!(shutdown.await.unwrap().is_clean());
    assert!(other.inspect("k").await.unwrap().waiters.is_empty());
    assert_eq!(unpolled.await.unwrap_err().kind(), ErrorKind::Closed);
}
