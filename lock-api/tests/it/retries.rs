//! When one acquisition sends more than one request.

use std::{sync::atomic::Ordering, time::Duration};

use leasehold::{Backoff, Effect, Error, ErrorKind};

use crate::support::{Faults, assert_untouched, manual, ms, poll_times, secs, spawn};

const HOLD: Duration = secs(600);

/// The caller's task does not run while its grant runs out, as in a `join!` with a branch that
/// blocks.
#[tokio::test]
async fn a_wait_whose_grant_has_run_out_asks_again_if_it_has_time_left() {
    for (wait, has_time) in [(Duration::MAX, true), (secs(32), false)] {
        let (locker, faults, clock) = manual();
        faults.rounds.store(3, Ordering::SeqCst);
        let mut waiting = Box::pin(locker.lock("k").wait(wait).acquire());
        // Granted, but not yet answered.
        assert!(poll_times(&mut waiting, 5).await.is_none());
        let missed = locker.summary("k").await.unwrap().exclusive.unwrap().token;
        clock.advance(secs(33)).await;

        let waiting = spawn(waiting);
        clock.advance(secs(1)).await;
        let got = waiting.await.unwrap();
        if has_time {
            let guard = got.unwrap();
            assert!(guard.token() > missed && guard.remaining() > secs(28));
            guard.finish().await.unwrap();
        } else {
            assert_eq!(got.unwrap_err().kind(), ErrorKind::Unavailable);
        }
        clock.settle().await;
        assert_untouched(&locker, "k").await;
    }
}

#[tokio::test]
async fn grants_that_always_come_too_late_are_asked_for_with_pauses_and_all_given_back() {
    let (locker, faults, clock) = manual();
    clock.advance(secs(60)).await;
    *faults.tamper.lock().unwrap() = Some(|grant| grant.since = grant.since.before(secs(30)));
    let waiting = spawn(locker.lock("k").backoff(Backoff::default()));
    clock.advance(secs(10)).await;
    assert_eq!(waiting.await.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
    let tries = Faults::count(&faults.tries);
    assert!((40..100).contains(&tries), "{tries}");
    assert_untouched(&locker, "k").await;
}

#[tokio::test]
async fn a_job_that_must_run_once_waits_for_the_server_but_not_for_the_key() {
    let (locker, faults, clock) = manual();
    faults.refuse(Some("LOADING"));
    let (once, scope) = (|| locker.lock("job").min_hold(HOLD), locker.reentrant());
    let in_scope = scope.lock("job").min_hold(HOLD);
    let skip = |error: Error| assert!(error.is_contended(), "{error}");
    let (plain, fast, single) = (once(), once().fail_fast(), once().try_acquire());
    let hosts = [
        spawn(async move { plain.await.map_err(skip).is_ok() }),
        spawn(async move { fast.await.map_err(skip).is_ok() }),
        spawn(async move { single.await.unwrap().is_some() }),
        spawn(async move { in_scope.await.map_err(skip).is_ok() }),
    ];
    clock.advance(secs(9)).await;
    assert!(hosts.iter().all(|host| !host.is_finished()));
    faults.refuse(None);
    clock.advance(ms(250)).await;
    assert!(hosts.iter().all(|host| host.is_finished()));
    let ran = futures::future::try_join_all(hosts).await.unwrap();
    assert_eq!(ran.iter().filter(|ran| **ran).count(), 1, "{ran:?}");
}

#[tokio::test]
async fn a_job_waits_for_the_server_for_the_usual_wait_and_half_of_its_hold_at_most() {
    for (hold, waits) in [(HOLD, secs(10)), (secs(4), secs(2))] {
        let (locker, faults, clock) = manual();
        faults.refuse(Some("LOADING"));
        let job = spawn(locker.lock("job").min_hold(hold));
        clock.advance(waits - ms(1)).await;
        assert!(!job.is_finished());
        clock.advance(ms(1)).await;
        let error = job.await.unwrap().unwrap_err();
        assert_eq!((error.code(), error.effect()), (Some("LOADING"), Effect::None));
    }
}

#[tokio::test]
async fn other_single_tries_and_lasting_refusals_do_not_wait_for_the_server() {
    let (locker, faults, _clock) = manual();
    faults.refuse(Some("LOADING"));
    locker.try_acquire("k").await.unwrap_err();
    locker.read("k").min_hold(HOLD).try_acquire().await.unwrap_err();
    *faults.refusing.lock().unwrap() = Some(Error::new(ErrorKind::Denied, Effect::None, "no"));
    locker.lock("k").min_hold(HOLD).await.unwrap_err();
    assert_eq!(Faults::count(&faults.tries), 3);
}

#[tokio::test]
async fn a_job_whose_grant_was_lost_on_its_way_finds_it_again() {
    let (locker, faults, clock) = manual();
    faults.mute(true);
    let job = spawn(locker.lock("job").min_hold(HOLD));
    clock.advance(ms(500)).await;
    let granted = locker.summary("job").await.unwrap().exclusive.unwrap().token;
    faults.mute(false);
    clock.advance(secs(1)).await;
    assert_eq!(job.await.unwrap().unwrap().token(), granted);
}

#[tokio::test]
async fn a_job_whose_id_the_backend_gave_up_goes_on_under_a_new_one() {
    let (locker, faults, clock) = manual();
    faults.freeze(true);
    let job = spawn(locker.lock("job").min_hold(HOLD));
    clock.advance(ms(500)).await;
    faults.freeze(false);
    faults.spent.store(true, Ordering::SeqCst);
    clock.advance(secs(1)).await;
    assert!(job.await.unwrap().unwrap().is_valid());
}

#[tokio::test]
async fn a_shutdown_ends_the_wait_for_the_server() {
    let (locker, faults, clock) = manual();
    faults.refuse(Some("LOADING"));
    let job = spawn(locker.lock("job").min_hold(HOLD));
    clock.advance(secs(1)).await;
    assert!(locker.shutdown(secs(5)).await.is_clean());
    assert_eq!(job.await.unwrap().unwrap_err().kind(), ErrorKind::Closed);
}

/// The backend may have sent it twice, and only one key of the first grant may have been revoked.
#[tokio::test]
async fn a_request_for_several_keys_whose_id_is_refused_is_released() {
    let (locker, faults, clock) = manual();
    faults.spent.store(true, Ordering::SeqCst);
    let refused = locker.lock_all(["a", "b"]).wait(Duration::ZERO).await.map(drop).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::IdReused);
    clock.advance(ms(1)).await;
    assert_eq!(Faults::count(&faults.releases), 2);
}
