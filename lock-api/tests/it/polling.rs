//! Waiting for a lock by polling.

use std::sync::Arc;

use leasehold::{Backoff, Effect, ErrorKind, Guard, Locker, Result, wrap::Timeout};
use leasehold_memory::MemoryBackend;
use tokio::task::JoinHandle;

use crate::support::{Faults, Faulty, manual, ms, secs, spawn};

#[tokio::test]
async fn a_lost_answer_does_not_end_a_polled_wait_without_end() {
    let (locker, faults, clock) = manual();
    let held = locker.acquire("k").await.unwrap();
    let waiter = locker.clone();
    let waiting = spawn(async move {
        waiter.lock("k").ttl(secs(5)).wait_forever().backoff(Backoff::default()).await
    });
    clock.advance(secs(1)).await;
    faults.freeze(true);
    clock.advance(secs(1)).await;
    faults.freeze(false);
    held.release().await.unwrap();
    clock.advance(secs(6)).await;
    assert!(waiting.is_finished());
    assert!(waiting.await.unwrap().unwrap().is_valid());
}

#[tokio::test]
async fn waiting_by_backoff_tries_as_often_as_its_policy_says() {
    let (locker, faults, clock) = manual();
    let _guard = locker.acquire("k").await.unwrap();
    let before = Faults::count(&faults.tries);
    let policy = Backoff::new(ms(100), secs(1)).unwrap().with_jitter(0.0).unwrap();
    let waiter = locker.clone();
    let waiting = spawn(async move {
        let policy = policy.with_attempts(5).unwrap();
        waiter.lock("k").wait(secs(20)).backoff(policy).await.unwrap_err().kind()
    });
    clock.advance(ms(100 + 200 + 400 + 800 - 1)).await;
    assert!(!waiting.is_finished());
    assert!(locker.inspect("k").await.unwrap().waiters.is_empty(), "it waits in no queue");
    clock.advance(ms(1)).await;
    assert_eq!(waiting.await.unwrap(), ErrorKind::Contended);
    assert_eq!(Faults::count(&faults.tries) - before, 5);
}

#[tokio::test]
async fn a_polled_wait_outlives_a_backend_that_is_away_for_a_moment() {
    let (memory, clock) = MemoryBackend::manual(1);
    let faulty = Faulty::new(memory);
    let faults = Arc::clone(&faulty.faults);
    let locker = Locker::new(Timeout::new(faulty, ms(200)).unwrap());
    let wait = |locker: Locker, wait| {
        let policy = Backoff::new(ms(100), ms(100)).unwrap();
        spawn(async move { locker.lock("k").wait(wait).backoff(policy).await })
    };
    let held = locker.acquire("k").await.unwrap();
    let (patient, hasty) = (wait(locker.clone(), secs(20)), wait(locker.clone(), secs(2)));
    clock.advance(secs(1)).await;
    faults.freeze(true);
    clock.advance(secs(3)).await;
    let error = hasty.await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    let latecomer = wait(locker.clone(), secs(20));
    clock.advance(secs(1)).await;
    assert!(!latecomer.is_finished(), "a wait that begins in the outage goes on, too");
    faults.freeze(false);
    held.release().await.unwrap();
    let finish = async |waiter: JoinHandle<Result<Guard>>| waiter.await.unwrap()?.finish().await;
    let both = spawn(async move { tokio::try_join!(finish(patient), finish(latecomer)) });
    clock.advance(secs(1)).await;
    assert!(both.is_finished());
    both.await.unwrap().unwrap();
}

/// The answer to a reader's first try is lost; by its second it still has the token of the first,
/// and others have greater ones.
#[tokio::test]
async fn a_reader_that_hears_late_of_its_grant_is_no_sign_of_lost_data() {
    let (memory, clock) = MemoryBackend::manual(1);
    let faulty = Faulty::new(memory);
    let faults = Arc::clone(&faulty.faults);
    let locker = Locker::new(Timeout::new(faulty, ms(200)).unwrap());
    let writer = locker.write("k").await.unwrap();
    let policy = Backoff::new(ms(300), ms(300)).unwrap();
    let late = spawn(locker.read("k").wait_forever().backoff(policy).acquire());
    clock.advance(ms(10)).await;
    faults.mute(true);
    drop(writer);
    clock.advance(ms(450)).await;
    faults.mute(false);
    let other = locker.read("k").await.unwrap();
    clock.advance(secs(1)).await;
    let late = late.await.unwrap().unwrap();
    assert!(late.token() < other.token(), "it was granted first");
}
