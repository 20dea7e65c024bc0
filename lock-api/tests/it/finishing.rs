//! The end of the work: what `finish` says of it, and what a guard that was dropped leaves in the
//! way.

use std::sync::{Arc, atomic::Ordering};

use leasehold::{LockBackend as _, Locker, Loss, Release, wrap::Timeout};
use leasehold_memory::MemoryBackend;

use crate::support::{self, Faulty, assert_untouched, key, manual, ms, secs, spawn};

#[tokio::test]
async fn finished_work_is_finished_though_the_server_is_silent_at_its_release() {
    let (locker, faults, clock) = manual();
    let guard = locker.acquire("k").await.unwrap();
    faults.freeze(true);
    let finishing = spawn(guard.finish());
    clock.advance(secs(2)).await;
    assert!(finishing.is_finished(), "within the timeout of one operation");
    finishing.await.unwrap().unwrap();
    faults.freeze(false);
    clock.advance(secs(5)).await;
    assert_untouched(&locker, "k").await;
}

#[tokio::test]
async fn work_under_a_lease_that_was_over_is_not_finished_well() {
    let (locker, faults, clock) = manual();
    // It ran out, and nobody can be asked.
    for frozen in [false, true] {
        let guard = locker.lock("k").ttl(secs(5)).await.unwrap();
        clock.advance(secs(6)).await;
        faults.freeze(frozen);
        let finishing = spawn(guard.finish());
        clock.advance(secs(2)).await;
        let lost = finishing.await.unwrap().unwrap_err();
        assert!(lost.is_lease_lost() && lost.key().unwrap().as_str() == "k", "{lost}");
        faults.freeze(false);
        clock.advance(secs(5)).await;
    }
    let guard = locker.acquire("k").await.unwrap();
    locker.revoke("k").await.unwrap();
    assert!(guard.finish().await.unwrap_err().is_lease_lost());
}

/// The server forgot it: the holder had no way to know.
#[tokio::test]
async fn work_under_a_lease_that_the_server_forgot_is_not_finished_well() {
    let (memory, _clock) = MemoryBackend::manual(1);
    let locker = Locker::new(memory.clone());
    let guard = locker.acquire("k").await.unwrap();
    assert_eq!(memory.release(guard.key(), guard.id()).await.unwrap(), Release::Released);
    assert!(guard.is_valid());
    assert!(guard.finish().await.unwrap_err().is_lease_lost());
}

/// The release of the other key fails, or is silent until the lease has run out.
#[tokio::test]
async fn a_key_that_the_server_forgot_is_reported_whatever_becomes_of_the_others() {
    for (forgotten, other) in [("a", "b"), ("b", "a")] {
        for (fails_after, left) in [(ms(100), secs(20)), (secs(9), secs(20)), (secs(9), secs(1))] {
            let (memory, clock) = MemoryBackend::manual(1);
            let faulty = Faulty::new(memory.clone());
            let faults = Arc::clone(&faulty.faults);
            let locker = Locker::new(Timeout::new(faulty, fails_after).unwrap());
            let both = locker.acquire_all(["a", "b"]).await.unwrap();
            clock.advance(both.remaining().saturating_sub(left)).await;
            memory.release(&key(forgotten), both.lease(forgotten).unwrap().id()).await.unwrap();
            *faults.cut_off.lock().unwrap() = Some(key(other));
            let finishing = spawn(both.finish());
            clock.advance(secs(2)).await;
            let finished = finishing.await.unwrap();
            assert!(finished.is_err_and(|it| it.is_lease_lost()), "{fails_after:?} {left:?}");
            *faults.cut_off.lock().unwrap() = None;
            clock.advance(secs(5)).await;
            assert!(!locker.is_locked(other).await.unwrap(), "its release is not repeated");
        }
    }
}

/// One key is refused for good, and the release of the other gets no answer.
#[tokio::test]
async fn a_key_that_is_refused_for_good_stops_no_release_of_the_others() {
    for silent in ["a", "b"] {
        let (memory, clock) = MemoryBackend::manual(1);
        let faulty = Faulty::new(memory);
        let faults = Arc::clone(&faulty.faults);
        let locker = Locker::new(Timeout::new(faulty, ms(100)).unwrap());
        let both = locker.acquire_all(["a", "b"]).await.unwrap();
        *faults.cut_off.lock().unwrap() = Some(key(silent));
        *faults.refusing.lock().unwrap() = Some(leasehold::Error::unsupported("for good"));
        let finishing = spawn(both.finish());
        clock.advance(secs(1)).await;
        finishing.await.unwrap().unwrap();
        *faults.cut_off.lock().unwrap() = None;
        faults.refuse(None);
        clock.advance(secs(5)).await;
        assert!(!locker.is_locked(silent).await.unwrap(), "{silent} is not released");
    }
}

#[tokio::test]
async fn a_key_that_is_silent_at_its_release_is_no_loss() {
    let (locker, faults, clock) = manual();
    let both = locker.acquire_all(["a", "b"]).await.unwrap();
    *faults.cut_off.lock().unwrap() = Some(key("a"));
    let finishing = spawn(both.finish());
    clock.advance(secs(2)).await;
    finishing.await.unwrap().unwrap();
}

#[tokio::test]
async fn no_answer_to_the_release_undoes_a_loss_that_the_backend_has_reported() {
    let (locker, faults, clock) = manual();
    faults.trusting.store(true, Ordering::SeqCst);
    let revoked = locker.acquire("revoked").await.unwrap();
    locker.revoke("revoked").await.unwrap();
    let refused = locker.lock("refused").keep_alive().await.unwrap();
    faults.forget_leases(true);
    clock.advance(secs(11)).await;
    for (guard, loss) in [(revoked, Loss::Revoked), (refused, Loss::Refused)] {
        assert_eq!(guard.loss(), Some(loss));
        let key = guard.key().clone();
        assert!(guard.finish().await.is_err_and(|error| error.is_lease_lost()), "{loss}");
        assert_untouched(&locker, key.as_str()).await;
    }
}

#[tokio::test]
async fn work_is_finished_well_only_until_a_shutdown_releases_its_lease() {
    let (locker, faults, clock) = manual();
    faults.trusting.store(true, Ordering::SeqCst);
    let (heeded, stuck) = (locker.acquire("a").await.unwrap(), locker.acquire("b").await.unwrap());
    let closing = spawn(async move { locker.shutdown(secs(5)).await });
    clock.advance(ms(4_600)).await;
    assert_eq!(heeded.loss(), Some(Loss::Shutdown));
    heeded.finish().await.unwrap();
    clock.advance(secs(1)).await;
    assert_eq!(closing.await.unwrap().unconfirmed, 0);
    assert!(stuck.finish().await.is_err_and(|error| error.is_lease_lost()));
}

/// The guard gives up before the backend does, by the drift allowance.
#[tokio::test]
async fn work_is_finished_well_if_the_backend_still_had_the_lease() {
    let (locker, _, clock) = manual();
    let guard = locker.acquire("k").await.unwrap();
    clock.advance(guard.remaining()).await;
    assert_eq!(guard.loss(), Some(Loss::Expired));
    guard.finish().await.unwrap();
}

#[tokio::test]
async fn several_keys_scopes_and_leaders_are_finished_alike() {
    let (locker, _, _clock) = manual();
    let scope = locker.reentrant();
    for lost in [false, true] {
        let both = locker.acquire_all(["a", "b"]).await.unwrap();
        let (outer, inner) = (scope.acquire("c").await.unwrap(), scope.acquire("c").await.unwrap());
        let leadership = locker.election("d").campaign().await.unwrap();
        inner.finish().await.unwrap();
        assert!(outer.is_valid());
        if lost {
            for key in ["b", "c", "d"] {
                locker.revoke(key).await.unwrap();
            }
        }
        for ended in [both.finish().await, outer.finish().await, leadership.finish().await] {
            assert_eq!(ended.is_err_and(|error| error.is_lease_lost()), lost);
        }
        for key in ["a", "b", "c", "d"] {
            assert!(!locker.is_locked(key).await.unwrap());
        }
    }
}

/// The answer comes when the lease is over, the work was done before.
#[tokio::test]
async fn a_lease_that_runs_out_during_its_release_was_held_to_the_end() {
    let (locker, faults, clock) = manual();
    let guard = locker.lock("k").ttl(secs(5)).await.unwrap();
    clock.advance(secs(4)).await;
    faults.freeze(true);
    let finishing = spawn(guard.finish());
    clock.advance(secs(4)).await;
    finishing.await.unwrap().unwrap();
}

#[tokio::test]
async fn what_a_locker_dropped_a_moment_ago_is_not_in_its_own_way() {
    let (locker, _, _clock) = manual();
    for _ in 0..3 {
        let guard = locker.try_acquire("k").await.unwrap();
        drop(guard.expect("the guard before was dropped"));
        drop(locker.lock("k").fail_fast().await.unwrap());
        drop(locker.lock_all(["k", "other"]).try_acquire().await.unwrap().unwrap());
    }
}

/// What was dropped and what asks for it next run on different threads.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn what_a_locker_dropped_is_free_to_it_on_every_thread() {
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
async fn what_a_locker_dropped_is_neither_listed_nor_revoked_by_it() {
    let locker = Locker::new(MemoryBackend::new());
    let _held = locker.acquire("job:held").await.unwrap();
    for prefix in ["", "job:"] {
        drop(locker.acquire_all(["a", "job:1"]).await.unwrap());
        let listed = locker.list(prefix).await.unwrap();
        assert_eq!(listed.iter().map(|it| it.key.as_str()).collect::<Vec<_>>(), ["job:held"]);
    }
    drop(locker.acquire("job:1").await.unwrap());
    assert_eq!(locker.revoke("job:1").await.unwrap().leases, 0);
}

#[tokio::test]
async fn a_release_without_an_answer_holds_up_nobody() {
    for settled in [false, true] {
        let (locker, faults, clock) = manual();
        let guard = locker.acquire("k").await.unwrap();
        faults.mute(true);
        drop(guard);
        if settled {
            clock.settle().await;
            faults.mute(false);
        }
        let trying = spawn({
            let locker = locker.clone();
            async move { locker.try_acquire("k").await.unwrap().is_some() }
        });
        clock.settle().await;
        // It was asked for, though nothing answers.
        assert_eq!(support::Faults::count(&faults.tries), 2);
        assert_eq!(trying.is_finished(), settled);
        if settled {
            assert!(trying.await.unwrap());
        }
    }
}
