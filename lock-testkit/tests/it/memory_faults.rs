//! Tests the fault injection of `MemoryBackend`, as a user's unit test would use it.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::time::Duration;

use leasehold::{Effect, Error, ErrorKind, LockBackend as _, Locker, Release};
use leasehold_memory::MemoryBackend;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

fn backend_and_locker() -> (MemoryBackend, Locker) {
    let backend = MemoryBackend::new();
    (backend.clone(), Locker::new(backend))
}

fn calls(backend: &MemoryBackend) -> Vec<String> {
    backend.calls().iter().map(ToString::to_string).collect()
}

#[tokio::test(start_paused = true)]
async fn fail_next_fails_only_one_call() {
    let (backend, locker) = backend_and_locker();

    backend.fail_next(Error::new(ErrorKind::Unavailable, Effect::None, "no way"));
    let error = locker.acquire("job").await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
    assert!(error.to_string().contains("no way"), "{error}");

    let _guard = locker.acquire("job").await.unwrap();
    assert!(locker.try_acquire("job").await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn fail_next_with_unknown_effect_applies_the_call() {
    let (backend, locker) = backend_and_locker();
    let guard = locker.acquire("job").await.unwrap();
    let lost = || Error::new(ErrorKind::Unavailable, Effect::Unknown, "the reply was lost");

    backend.fail_next(lost());
    assert_eq!(locker.acquire("job").await.unwrap_err().effect(), Effect::Unknown);
    sleep(SECOND).await;

    backend.fail_next(lost());
    assert!(backend.release(guard.key(), guard.id()).await.is_err());
    assert!(!locker.is_locked("job").await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn set_down_loses_lease_only_in_long_outage() {
    let (backend, locker) = backend_and_locker();
    let guard = locker.lock("job").keep_alive().await.unwrap();

    backend.set_down(true);
    assert_eq!(locker.acquire("other").await.unwrap_err().kind(), ErrorKind::Unavailable);
    sleep(SECOND * 15).await;
    backend.set_down(false);
    sleep(SECOND * 60).await;
    assert!(guard.is_valid());

    backend.set_down(true);
    sleep(SECOND * 31).await;
    assert!(!guard.is_valid());

    backend.set_down(false);
    assert!(locker.try_acquire("job").await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn set_down_fails_pending_acquire() {
    let (backend, locker) = backend_and_locker();
    let _short = locker.lock("job").ttl(SECOND * 2).await.unwrap();
    let outage = async {
        sleep(SECOND).await;
        backend.set_down(true);
    };

    let (waited, ()) = tokio::join!(locker.acquire("job"), outage);
    assert_eq!(waited.unwrap_err().kind(), ErrorKind::Unavailable);
}

/// Makes the backend unreachable, and returns once `length` has passed.
async fn outage(backend: &MemoryBackend, length: Duration) {
    backend.set_unreachable(true);
    sleep(length).await;
    backend.set_unreachable(false);
}

#[tokio::test(start_paused = true)]
async fn set_unreachable_fails_each_call_at_its_timeout() {
    let (backend, locker) = backend_and_locker();
    backend.set_unreachable(true);
    let start = Instant::now();
    let failure = |error: Error| (error.kind(), start.elapsed().as_secs());

    // The elapsed times add up: the calls take 10 s, 1 s and 4 s.
    assert_eq!(failure(locker.acquire("a").await.unwrap_err()), (ErrorKind::Unavailable, 10));
    assert_eq!(failure(locker.try_acquire("a").await.unwrap_err()), (ErrorKind::Unavailable, 11));
    assert_eq!(failure(backend.check_health().await.unwrap_err()), (ErrorKind::Unavailable, 15));

    backend.set_unreachable(false);
    assert!(locker.try_acquire("a").await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn set_unreachable_delays_unbounded_waits_until_recovery() {
    let (backend, locker) = backend_and_locker();
    let start = Instant::now();
    let election = locker.election("leader");
    let leader = async { election.campaign().await.map(|_| start.elapsed()) };
    let both = async { locker.lock_all(["a", "b"]).wait_forever().await.map(|_| start.elapsed()) };

    let ((), leader, both) = tokio::join!(outage(&backend, SECOND * 600), leader, both);
    assert_eq!([leader.unwrap(), both.unwrap()], [SECOND * 600; 2]);
}

#[tokio::test(start_paused = true)]
async fn set_unreachable_delays_handoff_until_recovery() {
    // The longer outage outlasts the lease that the waiter is granted meanwhile.
    for length in [SECOND * 5, SECOND * 100] {
        let (backend, locker) = backend_and_locker();
        let start = Instant::now();
        let _short = locker.lock("job").ttl(SECOND * 2).await.unwrap();
        let waiter = async {
            let guard = locker.lock("job").wait_forever().await.unwrap();
            (guard.is_valid(), start.elapsed().as_secs())
        };

        assert_eq!(tokio::join!(waiter, outage(&backend, length)).0, (true, length.as_secs()));
    }
}

#[tokio::test(start_paused = true)]
async fn set_unreachable_loses_lease_only_in_long_outage() {
    let (backend, locker) = backend_and_locker();
    let guard = locker.lock("job").keep_alive().await.unwrap();

    outage(&backend, SECOND * 15).await;
    sleep(SECOND * 60).await;
    assert!(guard.is_valid());

    outage(&backend, SECOND * 31).await;
    assert!(!guard.is_valid());
}

#[tokio::test(start_paused = true)]
async fn expire_is_noticed_only_at_the_holders_next_call() {
    let (backend, locker) = backend_and_locker();
    let guard = locker.acquire("job").await.unwrap();

    assert_eq!(backend.expire("job").unwrap(), 1);
    let next = locker.acquire("job").await.unwrap();
    assert!(guard.is_valid() && next.token() > guard.token());

    assert_eq!(guard.release().await.unwrap(), Release::NotHeld);
    assert_eq!(backend.expire("unused").unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn expire_leaves_the_minimum_hold() {
    let (backend, locker) = backend_and_locker();
    let start = Instant::now();
    let guard = locker.lock("job").min_hold(SECOND * 5).await.unwrap();

    assert_eq!(backend.expire("job").unwrap(), 1);
    assert_eq!(backend.expire("job").unwrap(), 0);
    assert_eq!(guard.release().await.unwrap(), Release::NotHeld);

    let _next = locker.acquire("job").await.unwrap();
    assert_eq!(start.elapsed(), SECOND * 5);
}

#[tokio::test(start_paused = true)]
async fn record_calls_lists_each_call_once() {
    let (backend, locker) = backend_and_locker();

    backend.record_calls();
    let _handover = locker.acquire("job").await.unwrap().detach().await.unwrap();
    assert_eq!(calls(&backend), ["acquire job", "detach job"]);

    backend.record_calls();
    drop(locker.try_acquire("a").await.unwrap());
    sleep(SECOND).await;
    assert_eq!(calls(&backend), ["try_acquire a", "release a"]);
}

#[test]
#[should_panic(expected = "call `record_calls` first")]
fn calls_panics_without_record_calls() {
    drop(MemoryBackend::new().calls());
}
