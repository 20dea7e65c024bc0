//! Leases on one executor after another, and without any.

use std::panic::{AssertUnwindSafe, catch_unwind};

use futures::{FutureExt as _, executor::block_on};
use leasehold::{Extension, Guard, Locker, Loss, VirtualClock};
use leasehold_memory::MemoryBackend;

use crate::support::{Faulty, assert_untouched, manual, ms, secs, spawn};

fn executor() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap()
}

/// A lease of 5 s whose locker has no background task left: they end with the executor that they
/// run on.
fn without_background() -> (Guard<Faulty>, VirtualClock) {
    let (locker, _, clock) = manual();
    let guard = executor().block_on(async { locker.lock("k").ttl(secs(5)).await.unwrap() });
    (guard, clock)
}

#[test]
fn a_lease_is_kept_by_the_next_executor_that_works_under_it() {
    let (locker, _, clock) = manual();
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
fn a_loss_is_told_although_no_background_task_is_left() {
    let (guard, clock) = without_background();
    executor().block_on(async {
        let lost = spawn(guard.lost());
        clock.advance(secs(5)).await;
        assert!(lost.is_finished());
    });
}

#[test]
fn the_coming_end_is_told_although_no_background_task_is_left() {
    let (guard, clock) = without_background();
    executor().block_on(async {
        let expiring = spawn(guard.expiring());
        clock.settle().await;
        assert!(!expiring.is_finished());
        clock.advance(secs(4)).await;
        assert!(expiring.is_finished() && guard.is_valid());
    });
}

/// The timer that it has begun to wait for ended with its executor.
#[test]
fn a_loss_can_be_waited_for_on_one_executor_after_another() {
    let locker = Locker::new(MemoryBackend::new());
    let first = executor();
    let guard = first.block_on(locker.lock("k").ttl(ms(300)).acquire()).unwrap();
    let mut lost = guard.lost();
    first.block_on(async { assert!((&mut lost).now_or_never().is_none()) });
    drop(first);
    assert_eq!(executor().block_on(lost), Loss::Expired);
}

#[test]
fn waiting_for_a_loss_keeps_a_lease_alive_on_a_new_executor() {
    let (locker, _, clock) = manual();
    let (first, second) = (executor(), executor());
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

/// As in tests that share a locker in a `static`: the first to end takes the task along that
/// renews.
#[test]
fn a_lease_is_kept_by_its_own_executor_when_the_one_that_renewed_it_ends() {
    for executors in [2, 3] {
        let (locker, _, clock) = manual();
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

/// Two tests, each on its own executor, one after the other.
#[test]
fn what_was_dropped_as_an_executor_ended_is_free_on_the_next() {
    let locker = Locker::new(MemoryBackend::new());
    for test in 0..5 {
        executor().block_on(async {
            let job = locker.try_acquire("job").await.unwrap();
            assert!(job.is_some(), "test {test} finds the key taken by the one before");
        });
    }
}

#[test]
fn a_guard_dropped_on_a_new_executor_frees_its_key() {
    let (locker, _, clock) = manual();
    let (first, second) = (executor(), executor());
    first.block_on(async { drop(locker.acquire("other").await.unwrap()) });
    let guard = second.block_on(locker.lock("k").acquire()).unwrap();
    drop(first);
    second.block_on(async {
        drop(guard);
        clock.settle().await;
        assert_untouched(&locker, "k").await;
    });
}

#[test]
fn a_loss_can_be_looked_for_without_an_executor() {
    let locker = Locker::new(MemoryBackend::new());
    let guard = executor().block_on(async { locker.acquire("k").await.unwrap() });
    assert_eq!(guard.lost().now_or_never(), None);
}

/// Tokio's own panic names neither the library nor the way out.
#[test]
fn without_an_executor_the_panic_says_which_one_is_missing() {
    let locker = Locker::new(MemoryBackend::new());
    for waits in [false, true] {
        let calling = || {
            block_on(async {
                if waits {
                    drop(locker.acquire("k").await);
                } else {
                    drop(locker.try_acquire("k").await);
                }
            });
        };
        let panic = catch_unwind(AssertUnwindSafe(calling)).unwrap_err();
        let said = panic.downcast_ref::<&str>().copied().unwrap();
        assert!(said.starts_with("Leasehold needs a tokio runtime"), "{said}");
    }
}
