//! Tests the result of `finish`, and the ordering of requests after a guard is dropped.

use std::sync::{Arc, atomic::Ordering};

use leasehold::{LockBackend as _, Locker, Loss, Release, wrap::Timeout};
use leasehold_memory::MemoryBackend;

use crate::support::{self, FaultyBackend, assert_free, key, manual_locker, ms, secs, spawn};

#[tokio::test]
async fn finish_succeeds_if_release_times_out() {
    let (locker, faults, clock) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();

    faults.drop_requests(true);
    let finishing = spawn(guard.finish());
    clock.advance(secs(2)).await;
    assert!(finishing.is_finished(), "within the timeout of one operation");
    finishing.await.unwrap().unwrap();

    faults.drop_requests(false);
    clock.advance(secs(5)).await;
    assert_free(&locker, "k").await;
}

#[tokio::test]
async fn finish_fails_after_expiry_or_revocation() {
    let (locker, faults, clock) = manual_locker();

    // Expiry is reported whether or not the server responds.
    for unresponsive in [false, true] {
        let guard = locker.lock("k").ttl(secs(5)).await.unwrap();
        clock.advance(secs(6)).await;

        faults.drop_requests(unresponsive);
        let finishing = spawn(guard.finish());
        clock.advance(secs(2)).await;
        let error = finishing.await.unwrap().unwrap_err();
        assert!(error.is_lease_lost() && error.key().unwrap().as_str() == "k", "{error}");

        faults.drop_requests(false);
        clock.advance(secs(5)).await;
    }

    let guard = locker.acquire("k").await.unwrap();
    locker.revoke("k").await.unwrap();
    assert!(guard.finish().await.unwrap_err().is_lease_lost());
}

/// The guard still looks valid, so only the response to its release reveals the loss.
#[tokio::test]
async fn finish_fails_if_server_lost_the_lease() {
    let (memory, _clock) = MemoryBackend::manual(1);
    let locker = Locker::new(memory.clone());
    let guard = locker.acquire("k").await.unwrap();

    assert_eq!(memory.release(guard.key(), guard.id()).await.unwrap(), Release::Released);
    assert!(guard.is_valid());
    assert!(guard.finish().await.unwrap_err().is_lease_lost());
}

/// The other key's release fails, or gets no response before the lease expires.
#[tokio::test]
async fn multi_key_finish_reports_lost_key_despite_other_errors() {
    for (forgotten, other) in [("a", "b"), ("b", "a")] {
        for (fails_after, left) in [(ms(100), secs(20)), (secs(9), secs(20)), (secs(9), secs(1))] {
            let (memory, clock) = MemoryBackend::manual(1);
            let faulty = FaultyBackend::new(memory.clone());
            let faults = Arc::clone(&faulty.faults);
            let locker = Locker::new(Timeout::new(faulty, fails_after).unwrap());
            let both = locker.lock_all(["a", "b"]).await.unwrap();

            clock.advance(both.remaining().saturating_sub(left)).await;
            memory.release(&key(forgotten), both.lease(forgotten).unwrap().id()).await.unwrap();

            *faults.partitioned_key.lock().unwrap() = Some(key(other));
            let finishing = spawn(both.finish());
            clock.advance(secs(2)).await;
            let finished = finishing.await.unwrap();
            assert!(finished.is_err_and(|error| error.is_lease_lost()), "{fails_after:?} {left:?}");

            *faults.partitioned_key.lock().unwrap() = None;
            clock.advance(secs(5)).await;
            assert!(!locker.is_locked(other).await.unwrap(), "its release is not repeated");
        }
    }
}

/// One key's release is rejected permanently, and the other's gets no response.
#[tokio::test]
async fn multi_key_release_is_retried_despite_one_permanent_error() {
    for silent in ["a", "b"] {
        let (memory, clock) = MemoryBackend::manual(1);
        let faulty = FaultyBackend::new(memory);
        let faults = Arc::clone(&faulty.faults);
        let locker = Locker::new(Timeout::new(faulty, ms(100)).unwrap());
        let both = locker.lock_all(["a", "b"]).await.unwrap();

        *faults.partitioned_key.lock().unwrap() = Some(key(silent));
        *faults.rejection.lock().unwrap() = Some(leasehold::Error::unsupported("for good"));
        let finishing = spawn(both.finish());
        clock.advance(secs(1)).await;
        finishing.await.unwrap().unwrap();

        *faults.partitioned_key.lock().unwrap() = None;
        faults.reject_with(None);
        clock.advance(secs(5)).await;
        assert!(!locker.is_locked(silent).await.unwrap(), "{silent} is not released");
    }
}

#[tokio::test]
async fn multi_key_finish_succeeds_if_one_release_times_out() {
    let (locker, faults, clock) = manual_locker();
    let both = locker.lock_all(["a", "b"]).await.unwrap();

    *faults.partitioned_key.lock().unwrap() = Some(key("a"));
    let finishing = spawn(both.finish());
    clock.advance(secs(2)).await;
    finishing.await.unwrap().unwrap();
}

#[tokio::test]
async fn finish_fails_after_reported_loss_even_if_release_succeeds() {
    let (locker, faults, clock) = manual_locker();
    faults.release_always_succeeds.store(true, Ordering::SeqCst);

    let revoked = locker.acquire("revoked").await.unwrap();
    locker.revoke("revoked").await.unwrap();

    let refused = locker.lock("refused").keep_alive().await.unwrap();
    faults.forget_leases(true);
    clock.advance(secs(11)).await;

    for (guard, loss) in [(revoked, Loss::Revoked), (refused, Loss::Refused)] {
        assert_eq!(guard.loss(), Some(loss));
        let key = guard.key().clone();
        assert!(guard.finish().await.is_err_and(|error| error.is_lease_lost()), "{loss}");
        assert_free(&locker, key.as_str()).await;
    }
}

#[tokio::test]
async fn finish_succeeds_during_and_after_a_shutdown() {
    let (locker, _, clock) = manual_locker();
    let prompt = locker.acquire("a").await.unwrap();
    let stuck = locker.acquire("b").await.unwrap();

    let shutdown = spawn(async move { locker.shutdown(secs(5)).await });
    clock.advance(ms(4_600)).await;
    assert_eq!(prompt.loss(), Some(Loss::Shutdown));
    prompt.finish().await.unwrap();

    clock.advance(secs(1)).await;
    assert_eq!(shutdown.await.unwrap().unconfirmed, 0);
    stuck.finish().await.unwrap();
}

/// The guard expires earlier than the lease on the server, by the drift allowance.
#[tokio::test]
async fn finish_succeeds_after_local_expiry_if_server_has_the_lease() {
    let (locker, _, clock) = manual_locker();
    let guard = locker.lock("k").without_keep_alive().await.unwrap();

    clock.advance(guard.remaining()).await;
    assert_eq!(guard.loss(), Some(Loss::Expired));
    guard.finish().await.unwrap();
}

#[tokio::test]
async fn finish_reports_loss_for_multi_key_reentrant_and_leader_guards() {
    let (locker, _, _clock) = manual_locker();
    let scope = locker.reentrant();

    for lost in [false, true] {
        let both = locker.lock_all(["a", "b"]).await.unwrap();
        let outer = scope.acquire("c").await.unwrap();
        let inner = scope.acquire("c").await.unwrap();
        let leadership = locker.election("d").campaign().await.unwrap();

        inner.finish().await.unwrap();
        assert!(outer.is_valid());

        if lost {
            for key in ["b", "c", "d"] {
                locker.revoke(key).await.unwrap();
            }
        }
        for result in [both.finish().await, outer.finish().await, leadership.finish().await] {
            assert_eq!(result.is_err_and(|error| error.is_lease_lost()), lost);
        }

        for key in ["a", "b", "c", "d"] {
            assert!(!locker.is_locked(key).await.unwrap());
        }
    }
}

/// The work was complete before the expiry, so it was protected throughout.
#[tokio::test]
async fn finish_succeeds_if_lease_expires_during_release() {
    let (locker, faults, clock) = manual_locker();
    let guard = locker.lock("k").ttl(secs(5)).await.unwrap();
    clock.advance(secs(4)).await;

    faults.drop_requests(true);
    let finishing = spawn(guard.finish());
    clock.advance(secs(4)).await;
    finishing.await.unwrap().unwrap();
}

#[tokio::test]
async fn dropped_guard_does_not_block_its_own_locker() {
    let (locker, _, _clock) = manual_locker();
    for _ in 0..3 {
        let guard = locker.try_acquire("k").await.unwrap();
        drop(guard.expect("the guard before was dropped"));
        drop(locker.lock("k").fail_fast().await.unwrap());
        drop(locker.lock_all(["k", "other"]).try_acquire().await.unwrap().unwrap());
    }
}

/// The background release and the next request run on different threads.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn dropped_guard_does_not_block_its_own_locker_across_threads() {
    let locker = Locker::new(MemoryBackend::new());
    for _ in 0..2_000 {
        drop(locker.try_acquire("k").await.unwrap().expect("the guard before was dropped"));
        assert!(!locker.is_locked("k").await.unwrap());
        drop(locker.try_acquire("k").await.unwrap());
        assert!(locker.list("").await.unwrap().is_empty());
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn list_and_revoke_ignore_dropped_guards() {
    let locker = Locker::new(MemoryBackend::new());
    let _held = locker.acquire("job:held").await.unwrap();

    for prefix in ["", "job:"] {
        drop(locker.lock_all(["a", "job:1"]).await.unwrap());
        let listed = locker.list(prefix).await.unwrap();
        assert_eq!(listed.iter().map(|entry| entry.key.as_str()).collect::<Vec<_>>(), ["job:held"]);
    }

    drop(locker.acquire("job:1").await.unwrap());
    assert_eq!(locker.revoke("job:1").await.unwrap().leases, 0);
}

#[tokio::test]
async fn unacknowledged_release_does_not_delay_next_acquire() {
    for settled in [false, true] {
        let (locker, faults, clock) = manual_locker();
        let guard = locker.acquire("k").await.unwrap();

        faults.drop_responses(true);
        drop(guard);
        if settled {
            clock.settle().await;
            faults.drop_responses(false);
        }

        let trying = spawn({
            let locker = locker.clone();
            async move { locker.try_acquire("k").await.unwrap().is_some() }
        });
        clock.settle().await;

        // The second acquire was sent although the release has no response.
        assert_eq!(support::Faults::count(&faults.acquires), 2);
        assert_eq!(trying.is_finished(), settled);
        if settled {
            assert!(trying.await.unwrap());
        }
    }
}
