//! Tests releasing locks, explicitly and on drop, also while the backend is unresponsive.

use std::{
    pin::pin,
    sync::{Arc, Barrier, atomic::Ordering},
    thread,
    time::Duration,
};

use leasehold::{Backoff, Effect, Error, Locker};
use leasehold_memory::MemoryBackend;

use crate::support::{
    Faults, assert_free, manual_locker, ms, poll_until_stalled, poll_without_yielding, secs, spawn,
};

#[tokio::test]
async fn dropping_a_guard_releases_in_the_background() {
    let (locker, faults, clock) = manual_locker();

    drop(locker.acquire("k").await.unwrap());
    clock.settle().await;
    assert_free(&locker, "k").await;
    assert_eq!(Faults::count(&faults.releases), 1);
}

#[tokio::test]
async fn guard_can_be_dropped_outside_any_runtime() {
    let (locker, _, clock) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();

    thread::spawn(move || drop(guard)).join().unwrap();
    clock.settle().await;
    assert_free(&locker, "k").await;
}

#[tokio::test]
async fn failed_release_does_not_mask_the_result_of_with() {
    let (locker, faults, clock) = manual_locker();
    let client = locker.clone();
    let with = spawn(async move {
        client.with("k", async |_| faults.drop_requests(true)).await.unwrap();
        faults.drop_requests(false);
    });

    clock.advance(secs(2)).await;
    with.await.unwrap();
}

#[tokio::test]
async fn failed_release_is_retried_until_the_backend_recovers() {
    let (locker, faults, clock) = manual_locker();
    let released = locker.acquire("a").await.unwrap();
    let dropped = locker.acquire("b").await.unwrap();

    faults.drop_requests(true);
    drop(dropped);
    let releasing = spawn(released.release());
    clock.advance(secs(10)).await;
    assert_eq!(releasing.await.unwrap().unwrap_err().effect(), Effect::Unknown);

    faults.drop_requests(false);
    clock.advance(secs(3)).await;
    assert_free(&locker, "a").await;
    assert_free(&locker, "b").await;
}

#[tokio::test]
async fn hanging_releases_do_not_block_other_releases() {
    let (locker, faults, clock) = manual_locker();
    let mut guards = Vec::new();
    for key in 0..500 {
        guards.push(locker.acquire(format!("silent:{key}")).await.unwrap());
    }
    let other = locker.acquire("other").await.unwrap();

    faults.drop_requests(true);
    drop(guards);
    clock.settle().await;

    faults.drop_requests(false);
    drop(other);
    clock.settle().await;
    assert_free(&locker, "other").await;
}

/// More releases are due than can be in flight at once, and the release task must still yield.
#[tokio::test]
async fn backlog_of_hanging_releases_does_not_starve_the_executor() {
    let (locker, faults, clock) = manual_locker();
    let mut guards = Vec::new();
    for key in 0..1_100 {
        guards.push(locker.acquire(format!("silent:{key}")).await.unwrap());
    }

    faults.drop_requests(true);
    drop(guards);
    clock.advance(secs(5)).await;

    faults.drop_requests(false);
    clock.advance(secs(10)).await;
    assert!(!locker.is_locked("silent:0").await.unwrap());
    assert!(!locker.is_locked("silent:1099").await.unwrap());
}

/// `is_locked` sends the pending release itself, so the release task has not seen it before.
#[tokio::test]
async fn failed_release_sent_by_is_locked_is_retried() {
    let (locker, faults, clock) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();
    faults.drop_requests(true);
    drop(guard);

    let mut query = pin!(locker.is_locked("k"));
    faults.inspect_hangs.store(true, Ordering::SeqCst);
    assert!(poll_until_stalled(query.as_mut()).is_none());

    clock.advance(secs(2)).await;
    assert!(poll_until_stalled(query.as_mut()).is_none(), "a late poll gets a further timeout");

    clock.advance(secs(1)).await;
    query.await.unwrap_err();

    faults.inspect_hangs.store(false, Ordering::SeqCst);
    faults.drop_requests(false);
    clock.advance(secs(5)).await;
    assert_free(&locker, "k").await;
}

#[tokio::test]
async fn waiting_request_is_ordered_after_a_dropped_guard() {
    let (locker, _, _clock) = manual_locker();

    // The second limit would be a mismatch if the first permit were still held.
    drop(locker.semaphore("pool", 2).acquire().await.unwrap());
    drop(locker.semaphore("pool", 3).acquire().await.unwrap());

    let once = Backoff::default().with_attempts(1).unwrap();
    for _ in 0..2 {
        drop(
            poll_until_stalled(pin!(locker.lock("k").backoff(once))).expect("no backoff").unwrap(),
        );
    }
}

/// The wait times out before the backend's first response.
#[tokio::test]
async fn short_wait_is_ordered_after_a_dropped_guard() {
    let locker = Locker::new(MemoryBackend::new());
    let short = Duration::from_nanos(1);

    for _ in 0..3 {
        drop(locker.lock("k").wait(short).await.unwrap());
        drop(locker.read("k").wait(short).await.unwrap());
        drop(locker.lock_all(["k", "other"]).wait(short).await.unwrap());
    }
}

/// The other thread has taken the pending release, to send it before its own `is_locked`.
#[tokio::test]
async fn try_acquire_waits_for_a_release_that_another_thread_sends() {
    let (locker, faults, _clock) = manual_locker();
    drop(locker.acquire("k").await.unwrap());

    let gate = Arc::new(Barrier::new(2));
    *faults.release_gate.lock().unwrap() = Some(Arc::clone(&gate));
    let client = locker.clone();
    let query = thread::spawn(move || poll_without_yielding(client.is_locked("k")).map(drop));
    gate.wait();

    let mut trying = pin!(locker.try_acquire("k"));
    let early = poll_until_stalled(trying.as_mut());
    gate.wait();
    query.join().unwrap().unwrap();

    assert!(early.is_none(), "{early:?}");
    assert!(trying.await.unwrap().is_some());
}

/// With a connection pool, a call can pass an earlier one.
#[tokio::test]
async fn request_does_not_overtake_the_slow_release_of_a_dropped_guard() {
    let (locker, faults, clock) = manual_locker();
    faults.release_delay.set(ms(2)).unwrap();

    let requests = spawn(async move {
        drop(locker.acquire("k").await.unwrap());
        assert!(locker.try_acquire("k").await.unwrap().is_some());
        assert!(!locker.is_locked("k").await.unwrap());
    });
    clock.advance(secs(1)).await;
    requests.await.unwrap();
}

/// A test on a manual clock would hang in that wait.
#[tokio::test]
async fn request_in_memory_does_not_wait_for_a_failed_release() {
    let (memory, clock) = MemoryBackend::manual(1);
    let locker = Locker::new(memory.clone());
    let guard = locker.acquire("k").await.unwrap();

    memory.fail_next(Error::no_answer("release", secs(1)));
    drop(guard);
    let query = spawn(async move { locker.is_locked("k").await.unwrap() });
    clock.settle().await;
    assert!(query.is_finished());
}
