//! Tests the retries within one acquisition.

use std::{sync::atomic::Ordering, time::Duration};

use leasehold::{Backoff, Effect, Error, ErrorKind, Locker, Loss};
use leasehold_memory::MemoryBackend;

use crate::support::{Faults, assert_free, manual_locker, ms, poll_times, secs, spawn};

const MIN_HOLD: Duration = secs(600);

/// The caller is not polled until its grant has expired, as in a `join!` with a blocking branch.
#[tokio::test]
async fn expired_grant_is_retried_if_the_wait_has_time_left() {
    for (wait, has_time) in [(Duration::MAX, true), (secs(32), false)] {
        let (locker, faults, clock) = manual_locker();
        faults.yields.store(3, Ordering::SeqCst);
        let mut waiting = Box::pin(locker.lock("k").wait(wait).acquire());
        // After five polls, the lock is granted but the response is still in flight.
        assert!(poll_times(&mut waiting, 5).await.is_none());
        let expired_token = locker.summary("k").await.unwrap().exclusive.unwrap().token;
        clock.advance(secs(33)).await;

        let waiting = spawn(waiting);
        clock.advance(secs(1)).await;
        let result = waiting.await.unwrap();
        if has_time {
            let guard = result.unwrap();
            assert!(guard.token() > expired_token && guard.remaining() > secs(28));
            guard.finish().await.unwrap();
        } else {
            assert_eq!(result.unwrap_err().kind(), ErrorKind::Unavailable);
        }

        clock.settle().await;
        assert_free(&locker, "k").await;
    }
}

#[tokio::test]
async fn unconfirmed_grant_is_released_and_retried() {
    let (locker, faults, clock) = manual_locker();
    faults.unconfirms_next_grant.store(true, Ordering::SeqCst);
    let waiting = spawn(locker.lock("k").wait(secs(10)));
    clock.advance(secs(1)).await;

    let guard = waiting.await.unwrap().unwrap();
    assert!(guard.is_valid(), "{:?}", guard.loss());
    assert_eq!([&faults.acquires, &faults.releases].map(Faults::count), [2, 1]);
}

/// Its first step is a single attempt for all keys.
#[tokio::test]
async fn unconfirmed_grant_of_a_set_is_retried() {
    let (locker, faults, clock) = manual_locker();
    faults.unconfirms_next_grant.store(true, Ordering::SeqCst);
    let waiting = spawn(locker.lock_all(["a", "b"]).wait(secs(10)));
    clock.advance(secs(1)).await;

    let set = waiting.await.unwrap().unwrap();
    assert!(set.is_valid(), "{:?}", set.loss());
    assert!(!faults.unconfirms_next_grant.load(Ordering::SeqCst));
}

/// A second request would only wait for the hold of the first.
#[tokio::test]
async fn unconfirmed_grant_with_a_min_hold_is_returned_as_lost() {
    let (locker, faults, clock) = manual_locker();
    faults.unconfirms_next_grant.store(true, Ordering::SeqCst);
    let waiting = spawn(locker.lock("k").min_hold(secs(20)).wait(secs(10)));
    clock.advance(secs(11)).await;

    assert_eq!(waiting.await.unwrap().unwrap().loss(), Some(Loss::Unconfirmed));
}

#[tokio::test]
async fn expired_grants_are_released_and_retried_with_backoff() {
    let (locker, faults, clock) = manual_locker();
    clock.advance(secs(60)).await;
    *faults.tamper.lock().unwrap() = Some(|grant| grant.since = grant.since.before(secs(30)));

    let waiting = spawn(locker.lock("k").backoff(Backoff::default()));
    clock.advance(secs(10)).await;
    assert_eq!(waiting.await.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);

    let attempts = Faults::count(&faults.acquires);
    assert!((40..100).contains(&attempts), "{attempts}");
    assert_free(&locker, "k").await;
}

#[tokio::test]
async fn min_hold_waits_for_the_server_but_not_for_the_key() {
    let (locker, faults, clock) = manual_locker();
    faults.reject_with(Some("LOADING"));
    let request = || locker.lock("job").min_hold(MIN_HOLD);
    let scope = locker.reentrant();
    let in_scope = scope.lock("job").min_hold(MIN_HOLD);
    let assert_contended = |error: Error| assert!(error.is_contended(), "{error}");
    let plain = request();
    let fast = request().fail_fast();
    let single = request().try_acquire();
    let hosts = [
        spawn(async move { plain.await.map_err(assert_contended).is_ok() }),
        spawn(async move { fast.await.map_err(assert_contended).is_ok() }),
        spawn(async move { single.await.unwrap().is_some() }),
        spawn(async move { in_scope.await.map_err(assert_contended).is_ok() }),
    ];

    clock.advance(secs(9)).await;
    assert!(hosts.iter().all(|host| !host.is_finished()));

    faults.reject_with(None);
    clock.advance(ms(250)).await;
    assert!(hosts.iter().all(|host| host.is_finished()));
    let ran = futures::future::try_join_all(hosts).await.unwrap();
    assert_eq!(ran.iter().filter(|ran| **ran).count(), 1, "{ran:?}");
}

#[tokio::test]
async fn min_hold_waits_at_most_the_default_wait_or_half_the_hold() {
    for (hold, expected_wait) in [(MIN_HOLD, secs(10)), (secs(4), secs(2))] {
        let (locker, faults, clock) = manual_locker();
        faults.reject_with(Some("LOADING"));
        let job = spawn(locker.lock("job").min_hold(hold));

        clock.advance(expected_wait - ms(1)).await;
        assert!(!job.is_finished());

        clock.advance(ms(1)).await;
        let error = job.await.unwrap().unwrap_err();
        assert_eq!((error.code(), error.effect()), (Some("LOADING"), Effect::None));
    }
}

#[tokio::test]
async fn try_acquire_and_permanent_errors_are_not_retried() {
    let (locker, faults, _clock) = manual_locker();

    faults.reject_with(Some("LOADING"));
    locker.try_acquire("k").await.unwrap_err();
    locker.read("k").min_hold(MIN_HOLD).try_acquire().await.unwrap_err();

    *faults.rejection.lock().unwrap() = Some(Error::new(ErrorKind::Denied, Effect::None, "no"));
    locker.lock("k").min_hold(MIN_HOLD).await.unwrap_err();
    assert_eq!(Faults::count(&faults.acquires), 3);
}

#[tokio::test]
async fn min_hold_recovers_its_grant_after_a_lost_response() {
    let (locker, faults, clock) = manual_locker();
    faults.drop_responses(true);
    let job = spawn(locker.lock("job").min_hold(MIN_HOLD));
    clock.advance(ms(500)).await;
    let granted = locker.summary("job").await.unwrap().exclusive.unwrap().token;

    faults.drop_responses(false);
    clock.advance(secs(1)).await;
    assert_eq!(job.await.unwrap().unwrap().token(), granted);
}

/// Under a new id, the request would be blocked by its own hold.
#[tokio::test]
async fn min_hold_recovers_a_grant_that_has_expired_unread() {
    for wait in [None, Some(secs(60))] {
        let (locker, faults, clock) = manual_locker();
        faults.yields.store(3, Ordering::SeqCst);
        let request = locker.lock("job").ttl(secs(2)).min_hold(MIN_HOLD);
        let mut job = Box::pin(request.wait(wait.unwrap_or_default()).acquire());
        assert!(poll_times(&mut job, 5).await.is_none());
        let granted = locker.summary("job").await.unwrap().exclusive.unwrap().token;
        clock.advance(secs(3)).await;

        let job = spawn(job);
        clock.advance(ms(500)).await;
        let guard = job.await.unwrap().unwrap();
        assert!(guard.is_valid(), "{wait:?}");
        assert_eq!(guard.token(), granted);
    }
}

/// Lets a request fail in a long outage, in which the server has granted it. Returns just after
/// that outage, while the release of the request is waiting for its next retry.
async fn after_a_failed_request() -> (Locker, MemoryBackend) {
    let backend = MemoryBackend::paused();
    let locker = Locker::new(backend.clone());
    let _first = locker.lock("job").ttl(secs(1)).await.unwrap();
    let job = spawn(locker.lock("job").min_hold(MIN_HOLD).wait(secs(5)));
    locker.runtime().sleep(ms(500)).await;

    backend.set_unreachable(true);
    assert_eq!(job.await.unwrap().unwrap_err().effect(), Effect::Unknown);
    backend.set_down(true);
    backend.set_unreachable(false);
    locker.runtime().sleep(secs(120)).await;

    backend.set_down(false);
    assert!(Locker::new(backend.clone()).is_locked("job").await.unwrap());
    (locker, backend)
}

#[tokio::test(start_paused = true)]
async fn min_hold_of_a_failed_request_does_not_block_its_retry() {
    let (locker, _backend) = after_a_failed_request().await;

    locker.lock("job").min_hold(MIN_HOLD).await.unwrap().finish().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn min_hold_of_a_failed_request_ends_in_a_shutdown() {
    let (locker, backend) = after_a_failed_request().await;

    assert!(locker.shutdown(ms(100)).await.is_clean());
    assert!(!Locker::new(backend).is_locked("job").await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn min_hold_of_a_failed_request_ends_after_a_long_outage() {
    let (locker, _backend) = after_a_failed_request().await;

    locker.runtime().sleep(secs(5)).await;
    assert!(!locker.is_locked("job").await.unwrap());
}

#[tokio::test]
async fn min_hold_retries_with_a_new_id_after_id_reused() {
    let (locker, faults, clock) = manual_locker();
    faults.drop_requests(true);
    let job = spawn(locker.lock("job").min_hold(MIN_HOLD));
    clock.advance(ms(500)).await;

    faults.drop_requests(false);
    faults.tombstone_next_id.store(true, Ordering::SeqCst);
    clock.advance(secs(1)).await;
    assert!(job.await.unwrap().unwrap().is_valid());
}

#[tokio::test]
async fn shutdown_ends_the_wait_for_the_server() {
    let (locker, faults, clock) = manual_locker();
    faults.reject_with(Some("LOADING"));
    let job = spawn(locker.lock("job").min_hold(MIN_HOLD));
    clock.advance(secs(1)).await;

    assert!(locker.shutdown(secs(5)).await.is_clean());
    assert_eq!(job.await.unwrap().unwrap_err().kind(), ErrorKind::Closed);
}

/// The backend may have sent the request twice, with only one key of the first grant revoked.
#[tokio::test]
async fn lock_all_releases_every_key_after_id_reused() {
    let (locker, faults, clock) = manual_locker();
    faults.tombstone_next_id.store(true, Ordering::SeqCst);

    let error = locker.lock_all(["a", "b"]).wait(Duration::ZERO).await.map(drop).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::IdReused);

    clock.advance(ms(1)).await;
    assert_eq!(Faults::count(&faults.releases), 2);
}
