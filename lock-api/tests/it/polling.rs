//! Tests waiting for a lock by polling, with `backoff`.

use std::sync::Arc;

use leasehold::{Backoff, Effect, ErrorKind, Guard, Locker, Result, wrap::Timeout};
use leasehold_memory::MemoryBackend;
use tokio::task::JoinHandle;

use crate::support::{Faults, FaultyBackend, manual_locker, ms, secs, spawn};

#[tokio::test]
async fn wait_forever_survives_a_lost_request() {
    let (locker, faults, clock) = manual_locker();
    let held = locker.acquire("k").await.unwrap();
    let waiter = locker.clone();
    let waiting = spawn(async move {
        waiter.lock("k").ttl(secs(5)).wait_forever().backoff(Backoff::default()).await
    });
    clock.advance(secs(1)).await;

    faults.drop_requests(true);
    clock.advance(secs(1)).await;
    faults.drop_requests(false);

    held.release().await.unwrap();
    clock.advance(secs(6)).await;
    assert!(waiting.is_finished());
    assert!(waiting.await.unwrap().unwrap().is_valid());
}

#[tokio::test]
async fn backoff_policy_sets_the_delays_and_attempts() {
    let (locker, faults, clock) = manual_locker();
    let _guard = locker.acquire("k").await.unwrap();
    let before = Faults::count(&faults.acquires);
    let policy = Backoff::new(ms(100), secs(1)).unwrap().with_jitter(0.0).unwrap();
    let waiter = locker.clone();
    let waiting = spawn(async move {
        let policy = policy.with_attempts(5).unwrap();
        waiter.lock("k").wait(secs(20)).backoff(policy).await.unwrap_err().kind()
    });

    clock.advance(ms(100 + 200 + 400 + 800 - 1)).await;
    assert!(!waiting.is_finished());
    assert!(locker.inspect("k").await.unwrap().waiters.is_empty(), "polling must not enqueue");

    clock.advance(ms(1)).await;
    assert_eq!(waiting.await.unwrap(), ErrorKind::Contended);
    assert_eq!(Faults::count(&faults.acquires) - before, 5);
}

#[tokio::test]
async fn wait_survives_a_short_outage() {
    let (memory, clock) = MemoryBackend::manual(1);
    let faulty = FaultyBackend::new(memory);
    let faults = Arc::clone(&faulty.faults);
    let locker = Locker::new(Timeout::new(faulty, ms(200)).unwrap());
    let spawn_waiter = |locker: Locker, wait| {
        let policy = Backoff::new(ms(100), ms(100)).unwrap();
        spawn(async move { locker.lock("k").wait(wait).backoff(policy).await })
    };

    let held = locker.acquire("k").await.unwrap();
    let long_wait = spawn_waiter(locker.clone(), secs(20));
    let short_wait = spawn_waiter(locker.clone(), secs(2));
    clock.advance(secs(1)).await;

    faults.drop_requests(true);
    clock.advance(secs(3)).await;
    let error = short_wait.await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));

    let latecomer = spawn_waiter(locker.clone(), secs(20));
    clock.advance(secs(1)).await;
    assert!(!latecomer.is_finished(), "a wait that begins during the outage must continue too");

    faults.drop_requests(false);
    held.release().await.unwrap();
    let finish = async |waiter: JoinHandle<Result<Guard>>| waiter.await.unwrap()?.finish().await;
    let both = spawn(async move { tokio::try_join!(finish(long_wait), finish(latecomer)) });
    clock.advance(secs(1)).await;
    assert!(both.is_finished());
    both.await.unwrap().unwrap();
}

/// The response that grants a read lock is lost. The retry returns the original token, although
/// another reader has received a greater one in the meantime.
#[tokio::test]
async fn late_read_grant_is_not_a_fence_regression() {
    let (memory, clock) = MemoryBackend::manual(1);
    let faulty = FaultyBackend::new(memory);
    let faults = Arc::clone(&faulty.faults);
    let locker = Locker::new(Timeout::new(faulty, ms(200)).unwrap());
    let writer = locker.write("k").await.unwrap();
    let policy = Backoff::new(ms(300), ms(300)).unwrap();
    let late = spawn(locker.read("k").wait_forever().backoff(policy).acquire());
    clock.advance(ms(10)).await;

    faults.drop_responses(true);
    drop(writer);
    clock.advance(ms(450)).await;
    faults.drop_responses(false);

    let other = locker.read("k").await.unwrap();
    clock.advance(secs(1)).await;
    let late = late.await.unwrap().unwrap();
    assert!(late.token() < other.token(), "the late reader was granted first");
}
