//! Giving locks back: by a release, by dropping a guard, and while the backend does not answer.

use std::{
    pin::pin,
    sync::{Arc, Barrier, atomic::Ordering},
    thread,
    time::Duration,
};

use leasehold::{Backoff, Effect, Locker};
use leasehold_memory::MemoryBackend;

use crate::support::{Faults, assert_untouched, manual, poll_alone, poll_now, secs, spawn};

#[tokio::test]
async fn dropping_a_guard_releases_in_the_background() {
    let (locker, faults, clock) = manual();
    drop(locker.acquire("k").await.unwrap());
    clock.settle().await;
    assert_untouched(&locker, "k").await;
    assert_eq!(Faults::count(&faults.releases), 1);
}

#[tokio::test]
async fn a_guard_can_be_dropped_outside_of_any_runtime() {
    let (locker, _, clock) = manual();
    let guard = locker.acquire("k").await.unwrap();
    thread::spawn(move || drop(guard)).join().unwrap();
    clock.settle().await;
    assert_untouched(&locker, "k").await;
}

#[tokio::test]
async fn a_failed_release_never_masks_the_result_of_the_body() {
    let (locker, faults, clock) = manual();
    let asking = locker.clone();
    let with = spawn(async move {
        asking.with("k", async |_| faults.freeze(true)).await.unwrap();
        faults.freeze(false);
    });
    clock.advance(secs(2)).await;
    with.await.unwrap();
}

#[tokio::test]
async fn a_release_that_failed_is_tried_again_until_the_backend_is_back() {
    let (locker, faults, clock) = manual();
    let (released, dropped) =
        (locker.acquire("a").await.unwrap(), locker.acquire("b").await.unwrap());
    faults.freeze(true);
    drop(dropped);
    let releasing = spawn(released.release());
    clock.advance(secs(10)).await;
    assert_eq!(releasing.await.unwrap().unwrap_err().effect(), Effect::Unknown);
    faults.freeze(false);
    clock.advance(secs(3)).await;
    assert_untouched(&locker, "a").await;
    assert_untouched(&locker, "b").await;
}

#[tokio::test]
async fn a_silent_part_of_a_backend_holds_up_no_release_of_another() {
    let (locker, faults, clock) = manual();
    let mut guards = Vec::new();
    for key in 0..500 {
        guards.push(locker.acquire(format!("silent:{key}")).await.unwrap());
    }
    let other = locker.acquire("other").await.unwrap();
    faults.freeze(true);
    drop(guards);
    clock.settle().await;
    faults.freeze(false);
    drop(other);
    clock.settle().await;
    assert_untouched(&locker, "other").await;
}

/// More than can be on their way at once, some of them due: the task must leave the executor to
/// others.
#[tokio::test]
async fn a_crowd_of_releases_that_nobody_answers_lets_others_run() {
    let (locker, faults, clock) = manual();
    let mut guards = Vec::new();
    for key in 0..1_100 {
        guards.push(locker.acquire(format!("silent:{key}")).await.unwrap());
    }
    faults.freeze(true);
    drop(guards);
    clock.advance(secs(5)).await;
    faults.freeze(false);
    clock.advance(secs(10)).await;
    assert!(!locker.is_locked("silent:0").await.unwrap());
    assert!(!locker.is_locked("silent:1099").await.unwrap());
}

/// The question sends the release, so the task that repeats releases has never seen it.
#[tokio::test]
async fn a_release_that_failed_ahead_of_a_question_is_tried_again() {
    let (locker, faults, clock) = manual();
    let guard = locker.acquire("k").await.unwrap();
    faults.freeze(true);
    drop(guard);
    let mut asking = pin!(locker.is_locked("k"));
    faults.blind.store(true, Ordering::SeqCst);
    assert!(poll_now(asking.as_mut()).is_none());
    clock.advance(secs(2)).await;
    assert!(poll_now(asking.as_mut()).is_none(), "a late poll gets a further timeout");
    clock.advance(secs(1)).await;
    asking.await.unwrap_err();
    faults.blind.store(false, Ordering::SeqCst);
    faults.freeze(false);
    clock.advance(secs(5)).await;
    assert_untouched(&locker, "k").await;
}

#[tokio::test]
async fn a_request_that_may_wait_comes_after_the_release_of_a_dropped_guard() {
    let (locker, _, _clock) = manual();
    drop(locker.semaphore("pool", 2).acquire().await.unwrap());
    drop(locker.semaphore("pool", 3).acquire().await.unwrap());
    let once = Backoff::default().with_attempts(1).unwrap();
    for _ in 0..2 {
        drop(poll_now(pin!(locker.lock("k").backoff(once))).expect("no pause").unwrap());
    }
}

/// The wait is over before the backend has answered for the first time.
#[tokio::test]
async fn a_short_wait_comes_after_the_release_of_a_dropped_guard() {
    let locker = Locker::new(MemoryBackend::new());
    let short = Duration::from_nanos(1);
    for _ in 0..3 {
        drop(locker.lock("k").wait(short).await.unwrap());
        drop(locker.read("k").wait(short).await.unwrap());
        drop(locker.lock_all(["k", "other"]).wait(short).await.unwrap());
    }
}

/// The other thread has taken the release to send it ahead of its own question.
#[tokio::test]
async fn a_try_comes_after_a_release_that_another_caller_is_sending() {
    let (locker, faults, _clock) = manual();
    drop(locker.acquire("k").await.unwrap());
    let gate = Arc::new(Barrier::new(2));
    *faults.release_gate.lock().unwrap() = Some(Arc::clone(&gate));
    let asking = locker.clone();
    let asking = thread::spawn(move || poll_alone(asking.is_locked("k")).map(drop));
    gate.wait();
    let mut trying = pin!(locker.try_acquire("k"));
    let early = poll_now(trying.as_mut());
    gate.wait();
    asking.join().unwrap().unwrap();
    assert!(early.is_none(), "{early:?}");
    assert!(trying.await.unwrap().is_some());
}
