//! The switches of the in-memory backend, as a unit test uses them.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use leasehold::{Effect, Error, ErrorKind, LockBackend as _, Locker, Release};
use leasehold_memory::MemoryBackend;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

fn start() -> (MemoryBackend, Locker) {
    let backend = MemoryBackend::new();
    (backend.clone(), Locker::new(backend))
}

fn calls(backend: &MemoryBackend) -> Vec<String> {
    backend.calls().iter().map(ToString::to_string).collect()
}

#[tokio::test(start_paused = true)]
async fn the_next_call_fails_and_the_one_after_it_locks() {
    let (backend, locker) = start();
    backend.fail_next(Error::new(ErrorKind::Unavailable, Effect::None, "no way"));
    let error = locker.acquire("job").await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
    assert!(error.to_string().contains("no way"), "{error}");
    let _guard = locker.acquire("job").await.unwrap();
    assert!(locker.try_acquire("job").await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_call_that_fails_with_an_unknown_effect_was_carried_out() {
    let (backend, locker) = start();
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
async fn a_lease_survives_a_short_outage_and_is_lost_in_a_long_one() {
    let (backend, locker) = start();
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
async fn a_waiter_is_not_granted_a_key_while_the_backend_is_down() {
    let (backend, locker) = start();
    let _short = locker.lock("job").ttl(SECOND * 2).await.unwrap();
    let outage = async {
        sleep(SECOND).await;
        backend.set_down(true);
    };
    let (waited, ()) = tokio::join!(locker.acquire("job"), outage);
    assert_eq!(waited.unwrap_err().kind(), ErrorKind::Unavailable);
}

/// Makes the backend unreachable for this long.
async fn outage(backend: &MemoryBackend, length: Duration) {
    backend.set_unreachable(true);
    sleep(length).await;
    backend.set_unreachable(false);
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_backend_fails_each_call_only_when_its_time_is_up() {
    let (backend, locker) = start();
    backend.set_unreachable(true);
    let began = Instant::now();
    let failure = |error: Error| (error.kind(), began.elapsed().as_secs());
    assert_eq!(failure(locker.acquire("a").await.unwrap_err()), (ErrorKind::Unavailable, 10));
    assert_eq!(failure(locker.try_acquire("a").await.unwrap_err()), (ErrorKind::Unavailable, 11));
    assert_eq!(failure(backend.check_health().await.unwrap_err()), (ErrorKind::Unavailable, 15));
    backend.set_unreachable(false);
    assert!(locker.try_acquire("a").await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn waits_are_granted_when_an_unreachable_backend_is_back() {
    let (backend, locker) = start();
    let began = Instant::now();
    let election = locker.election("leader");
    let leader = async { election.campaign().await.map(|_| began.elapsed()) };
    let both = async { locker.lock_all(["a", "b"]).wait_forever().await.map(|_| began.elapsed()) };
    let ((), leader, both) = tokio::join!(outage(&backend, SECOND * 600), leader, both);
    assert_eq!([leader.unwrap(), both.unwrap()], [SECOND * 600; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_hears_of_a_free_key_only_when_the_backend_is_back() {
    // The longer outage outlasts the lease that the waiter is granted meanwhile.
    for length in [SECOND * 5, SECOND * 100] {
        let (backend, locker) = start();
        let began = Instant::now();
        let _short = locker.lock("job").ttl(SECOND * 2).await.unwrap();
        let waiter = async {
            let guard = locker.lock("job").wait_forever().await.unwrap();
            (guard.is_valid(), began.elapsed().as_secs())
        };
        assert_eq!(tokio::join!(waiter, outage(&backend, length)).0, (true, length.as_secs()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_lost_only_if_the_backend_is_unreachable_until_its_end() {
    let (backend, locker) = start();
    let guard = locker.lock("job").keep_alive().await.unwrap();
    outage(&backend, SECOND * 15).await;
    sleep(SECOND * 60).await;
    assert!(guard.is_valid());
    outage(&backend, SECOND * 31).await;
    assert!(!guard.is_valid());
}

#[tokio::test(start_paused = true)]
async fn the_holder_of_an_expired_key_learns_of_it_only_from_its_next_call() {
    let (backend, locker) = start();
    let guard = locker.acquire("job").await.unwrap();
    assert_eq!(backend.expire("job").unwrap(), 1);
    let next = locker.acquire("job").await.unwrap();
    assert!(guard.is_valid() && next.token() > guard.token());
    assert_eq!(guard.release().await.unwrap(), Release::NotHeld);
    assert_eq!(backend.expire("unused").unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn latency_shows_a_check_that_comes_before_the_lock() {
    for (latency, expected) in [(Duration::ZERO, 1), (Duration::from_millis(1), 2)] {
        let ((backend, locker), charges) = (start(), AtomicU32::new(0));
        backend.set_latency(latency);
        let pay = async || {
            if charges.load(Ordering::Relaxed) == 0 {
                let _guard = locker.acquire("order").await.unwrap();
                charges.fetch_add(1, Ordering::Relaxed);
            }
        };
        tokio::join!(pay(), pay());
        assert_eq!(charges.load(Ordering::Relaxed), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn each_call_is_listed_once() {
    let (backend, locker) = start();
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
fn calls_that_were_never_recorded_are_not_an_empty_list() {
    drop(MemoryBackend::new().calls());
}
