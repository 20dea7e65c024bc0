//! Drops each future at every await point, and checks that no lease or waiter is left.

use std::sync::atomic::Ordering;

use crate::support::{assert_free, manual_locker, poll_times, secs};

/// More polls than any of these futures takes.
const MAX_POLLS: usize = 60;

#[tokio::test]
async fn acquire_of_free_key_is_cancel_safe() {
    let mut granted = 0;
    for polls in 0..MAX_POLLS {
        let (locker, faults, clock) = manual_locker();
        faults.yields.store(3, Ordering::SeqCst);

        let guard = poll_times(locker.acquire("k"), polls).await;
        granted += usize::from(guard.is_some());
        drop(guard);

        clock.advance(secs(1)).await;
        assert_free(&locker, "k").await;
    }

    assert!(0 < granted && granted < MAX_POLLS, "both cancellation and completion must occur");
}

#[tokio::test]
async fn waiting_acquire_is_cancel_safe() {
    for polls in 0..MAX_POLLS {
        let (locker, faults, clock) = manual_locker();
        faults.yields.store(3, Ordering::SeqCst);
        let holder = locker.acquire("k").await.unwrap();

        let release_at = polls / 2;
        let mut acquiring = Box::pin(locker.lock("k").wait(secs(5)).acquire());
        let early = poll_times(&mut acquiring, release_at).await;
        drop(holder);
        let guard = match early {
            Some(guard) => Some(guard),
            None => poll_times(&mut acquiring, polls - release_at).await,
        };

        drop(acquiring);
        drop(guard);
        clock.advance(secs(1)).await;
        assert_free(&locker, "k").await;
    }
}

#[tokio::test]
async fn cancelled_release_still_frees_the_key() {
    for polls in 0..MAX_POLLS {
        let (locker, faults, clock) = manual_locker();
        faults.yields.store(3, Ordering::SeqCst);
        let guard = locker.acquire("k").await.unwrap();

        let _response = poll_times(guard.release(), polls).await;
        clock.advance(secs(1)).await;
        assert_free(&locker, "k").await;
    }
}

#[tokio::test]
async fn cancelled_extend_leaves_validity_unchanged() {
    for polls in 0..MAX_POLLS {
        let (locker, faults, clock) = manual_locker();
        faults.yields.store(3, Ordering::SeqCst);
        let guard = locker.lock("k").ttl(secs(5)).await.unwrap();
        let before = guard.valid_until();

        let response = poll_times(guard.extend(secs(50)), polls).await;
        assert_eq!(guard.valid_until() > before, response.is_some(), "only a response extends it");

        guard.release().await.unwrap();
        clock.advance(secs(1)).await;
        assert_free(&locker, "k").await;
    }
}

#[tokio::test]
async fn with_is_cancel_safe() {
    for polls in 0..MAX_POLLS {
        let (locker, faults, clock) = manual_locker();
        faults.yields.store(3, Ordering::SeqCst);
        let with = locker.lock("k").keep_alive().with(async |_| {
            for _ in 0..5 {
                tokio::task::yield_now().await;
            }
        });

        let _output = poll_times(with, polls).await;
        clock.advance(secs(1)).await;
        assert_free(&locker, "k").await;

        // No renewal brings the lease back.
        clock.advance(secs(60)).await;
        assert_free(&locker, "k").await;
    }
}
