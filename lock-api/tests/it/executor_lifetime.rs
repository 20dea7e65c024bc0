//! Tests leases that outlive the executor on which they were acquired.

use std::panic::{AssertUnwindSafe, catch_unwind};

use futures::{FutureExt as _, executor::block_on};
use leasehold::{Extension, Guard, Locker, Loss, VirtualClock};
use leasehold_memory::MemoryBackend;

use crate::support::{assert_free, manual_locker, ms, secs, spawn};

fn executor() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap()
}

/// Returns a lease of 5 s whose locker's background tasks were dropped with their executor.
fn guard_without_background_tasks() -> (Guard, VirtualClock) {
    let (locker, _, clock) = manual_locker();
    let guard = executor().block_on(async { locker.lock("k").ttl(secs(5)).await.unwrap() });
    (guard, clock)
}

#[test]
fn extend_restarts_renewals_on_a_new_executor() {
    let (locker, _, clock) = manual_locker();
    let first = executor();
    let guard = first.block_on(locker.lock("k").ttl(secs(6)).keep_alive().acquire()).unwrap();
    drop(first);

    executor().block_on(async {
        assert_eq!(guard.extend(secs(6)).await.unwrap(), Extension::Extended);
        clock.advance(secs(60)).await;
        assert!(guard.is_valid());
    });
}

#[test]
fn lost_fires_without_background_tasks() {
    let (guard, clock) = guard_without_background_tasks();
    executor().block_on(async {
        let lost = spawn(guard.lost());
        clock.advance(secs(5)).await;
        assert!(lost.is_finished());
    });
}

#[test]
fn expiring_fires_without_background_tasks() {
    let (guard, clock) = guard_without_background_tasks();
    executor().block_on(async {
        let expiring = spawn(guard.expiring());
        clock.settle().await;
        assert!(!expiring.is_finished());

        clock.advance(secs(4)).await;
        assert!(expiring.is_finished() && guard.is_valid());
    });
}

/// The timer from the first poll is dropped with the first executor.
#[test]
fn lost_future_can_move_to_a_new_executor() {
    let locker = Locker::new(MemoryBackend::new());
    let first = executor();
    let guard = first.block_on(locker.lock("k").ttl(ms(300)).acquire()).unwrap();
    let mut lost = guard.lost();
    first.block_on(async { assert!((&mut lost).now_or_never().is_none()) });

    drop(first);
    assert_eq!(executor().block_on(lost), Loss::Expired);
}

#[test]
fn awaiting_lost_keeps_renewals_running_on_a_new_executor() {
    let (locker, _, clock) = manual_locker();
    let first = executor();
    let second = executor();
    first.block_on(async { drop(locker.acquire("other").await.unwrap()) });
    let guard = locker.lock("k").ttl(secs(6)).keep_alive();
    let guard = second.block_on(guard.acquire()).unwrap();

    drop(first);
    second.block_on(async {
        let lost = spawn(guard.lost());
        clock.advance(secs(60)).await;
        assert!(!lost.is_finished() && guard.is_valid());
    });
}

/// When tests share a locker in a `static`, the first executor to stop drops the renewal task.
#[test]
fn renewals_move_to_the_executor_of_the_lease() {
    for executors in [2, 3] {
        let (locker, _, clock) = manual_locker();
        let mut others: Vec<_> = (0..executors).map(|_| executor()).collect();
        for (number, other) in others.iter().enumerate() {
            other.block_on(async { drop(locker.acquire(format!("{number}")).await.unwrap()) });
        }

        let last = others.pop().unwrap();
        let guard = locker.lock("k").ttl(secs(6)).keep_alive();
        let guard = last.block_on(guard.acquire()).unwrap();

        drop(others);
        last.block_on(clock.advance(secs(60)));
        assert!(guard.is_valid());
    }
}

/// Simulates consecutive tests that share a locker, each on its own executor.
#[test]
fn guard_dropped_at_executor_exit_is_free_on_the_next() {
    let locker = Locker::new(MemoryBackend::new());
    for test in 0..5 {
        executor().block_on(async {
            let job = locker.try_acquire("job").await.unwrap();
            assert!(job.is_some(), "test {test} finds the key taken by the one before");
        });
    }
}

#[test]
fn guard_dropped_on_a_new_executor_frees_its_key() {
    let (locker, _, clock) = manual_locker();
    let first = executor();
    let second = executor();
    first.block_on(async { drop(locker.acquire("other").await.unwrap()) });
    let guard = second.block_on(locker.lock("k").acquire()).unwrap();
    drop(first);

    second.block_on(async {
        drop(guard);
        clock.settle().await;
        assert_free(&locker, "k").await;
    });
}

#[test]
fn lost_can_be_polled_without_an_executor() {
    let locker = Locker::new(MemoryBackend::new());
    let guard = executor().block_on(async { locker.acquire("k").await.unwrap() });
    assert_eq!(guard.lost().now_or_never(), None);
}

/// Tokio's own panic message names neither Leasehold nor the remedy.
#[test]
fn missing_tokio_runtime_panics_with_an_explanation() {
    let locker = Locker::new(MemoryBackend::new());
    for waits in [false, true] {
        let acquire = || {
            block_on(async {
                if waits {
                    drop(locker.acquire("k").await);
                } else {
                    drop(locker.try_acquire("k").await);
                }
            });
        };

        let panic = catch_unwind(AssertUnwindSafe(acquire)).unwrap_err();
        let message = panic.downcast_ref::<&str>().copied().unwrap();
        assert!(message.starts_with("Leasehold needs a tokio runtime"), "{message}");
    }
}
