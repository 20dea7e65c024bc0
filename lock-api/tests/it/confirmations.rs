//! Tests leases on a backend that limits how long a holder may rely on a response.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::FutureExt as _;
use leasehold::{Extension, Locker, Loss, VirtualClock};

use crate::support::{Faults, assert_free, manual_locker, poll_times, secs};

const LIMIT: Duration = secs(300);
const DAY: Duration = secs(86_400);

fn set_limit(locker: &Locker, faults: &Faults, limit: Option<Duration>) {
    faults.listeners.notify_confirmations_limited(limit, locker.runtime().now());
}

async fn limited_locker() -> (Locker, Arc<Faults>, VirtualClock) {
    let (locker, faults, clock) = manual_locker();
    // The first request subscribes the locker.
    locker.acquire("first").await.unwrap().finish().await.unwrap();
    set_limit(&locker, &faults, Some(LIMIT));
    (locker, faults, clock)
}

#[tokio::test]
async fn confirmations_keep_a_fixed_lease_for_its_ttl_and_no_longer() {
    let (locker, faults, clock) = limited_locker().await;
    let guard = locker.lock("k").ttl(DAY).await.unwrap();
    let valid_until = guard.valid_until();

    clock.advance(guard.remaining().saturating_sub(secs(1))).await;
    assert_eq!((guard.loss(), guard.valid_until()), (None, valid_until));
    assert!(Faults::count(&faults.extends) <= 2 * 86_400 / 30);

    clock.advance(secs(1)).await;
    assert_eq!(guard.loss(), Some(Loss::Expired));
    clock.advance(DAY / 100 + secs(1)).await;
    assert_free(&locker, "k").await;
}

#[tokio::test]
async fn lease_within_the_limit_or_without_one_gets_no_confirmation() {
    for (ttl, limit) in [(LIMIT, Some(LIMIT)), (DAY, None)] {
        let (locker, faults, clock) = limited_locker().await;
        set_limit(&locker, &faults, limit);
        let guard = locker.lock("k").ttl(ttl).await.unwrap();

        clock.advance(ttl).await;
        assert_eq!((guard.loss(), Faults::count(&faults.extends)), (Some(Loss::Expired), 0));
    }
}

#[tokio::test]
async fn lease_survives_a_short_outage_and_is_unconfirmed_after_a_long_one() {
    let (locker, faults, clock) = limited_locker().await;
    let guard = locker.lock("k").ttl(DAY).keep_alive().await.unwrap();
    let lost = guard.lost_token();

    clock.advance(secs(29)).await;
    faults.drop_requests(true);
    clock.advance(secs(260)).await;
    faults.drop_requests(false);
    clock.advance(LIMIT).await;
    assert!(guard.is_valid() && guard.expiring().now_or_never().is_none());

    faults.drop_requests(true);
    clock.advance(LIMIT).await;
    assert!(lost.is_cancelled());
    assert_eq!(guard.loss(), Some(Loss::Unconfirmed));
}

#[tokio::test]
async fn expiring_precedes_an_unconfirmed_loss_in_each_outage() {
    let (locker, faults, clock) = limited_locker().await;
    let guard = locker.lock("k").ttl(DAY).await.unwrap();

    for _ in 0..2 {
        let expiring = tokio::spawn(guard.expiring());
        clock.advance(LIMIT * 2).await;
        faults.drop_requests(true);
        clock.advance(LIMIT / 2).await;
        assert!(!expiring.is_finished());

        clock.advance(LIMIT / 4).await;
        assert!(expiring.is_finished() && guard.is_valid());

        faults.drop_requests(false);
        clock.advance(secs(5)).await;
    }
}

#[tokio::test]
async fn shutdown_retries_the_release_of_an_unconfirmed_lease() {
    let (locker, faults, clock) = limited_locker().await;
    let guard = locker.lock("k").ttl(DAY).await.unwrap();
    faults.drop_requests(true);
    clock.advance(LIMIT).await;
    assert_eq!(guard.loss(), Some(Loss::Unconfirmed));

    drop(guard);
    let outage = async {
        clock.advance(secs(30)).await;
        faults.drop_requests(false);
        clock.advance(secs(30)).await;
    };
    let (report, ()) = tokio::join!(locker.shutdown(secs(60)), outage);
    assert!(report.is_clean(), "{report:?}");
}

#[tokio::test]
async fn frozen_holder_is_not_revived_by_a_change_of_the_limit() {
    for limit in [None, Some(DAY)] {
        let (locker, faults, clock) = limited_locker().await;
        let guard = locker.lock("k").ttl(DAY).await.unwrap();

        clock.jump_to(locker.runtime().now() + LIMIT);
        set_limit(&locker, &faults, limit);
        assert!(!guard.is_valid());
        clock.settle().await;
        assert_eq!(guard.loss(), Some(Loss::Unconfirmed));
    }
}

/// The server may have lost the longer extension, and with it most of the lease.
#[tokio::test]
async fn shorter_extension_is_no_confirmation() {
    let (locker, _faults, clock) = limited_locker().await;
    let guard = locker.lock("k").ttl(DAY).await.unwrap();
    let granted = locker.runtime().now();

    clock.advance(secs(20)).await;
    assert_eq!(guard.extend(secs(1)).await.unwrap(), Extension::Extended);
    clock.jump_to(granted + LIMIT);
    assert!(!guard.is_valid());
}

/// With the earlier limit, the lease needed no confirmations.
#[tokio::test]
async fn lower_limit_starts_confirmations_after_a_reconnect() {
    let (locker, faults, clock) = limited_locker().await;
    set_limit(&locker, &faults, Some(DAY));
    let guard = locker.lock("k").ttl(DAY).await.unwrap();

    set_limit(&locker, &faults, Some(LIMIT));
    faults.listeners.notify_may_have_missed();
    clock.advance(LIMIT * 3).await;
    assert!(guard.is_valid());

    clock.jump_to(locker.runtime().now() + LIMIT);
    assert!(!guard.is_valid());
}

#[tokio::test]
async fn grant_that_is_older_than_the_limit_is_requested_again() {
    let (locker, faults, clock) = limited_locker().await;
    faults.yields.store(3, Ordering::SeqCst);
    let mut waiting = Box::pin(locker.lock("k").ttl(DAY).wait(DAY).acquire());
    // After five polls, the lock is granted but the response is still in flight.
    assert!(poll_times(&mut waiting, 5).await.is_none());

    clock.advance(LIMIT).await;
    let (guard, ()) = tokio::join!(waiting, clock.advance(secs(1)));
    assert!(guard.unwrap().is_valid());
}
