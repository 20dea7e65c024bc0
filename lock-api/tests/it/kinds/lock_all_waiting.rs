//! Tests how `lock_all` waits for busy keys, and what it holds meanwhile.

use std::{sync::atomic::Ordering, time::Duration};

use leasehold::{Downgrade, ErrorKind, Limit, Locker, Mode, VirtualClock};
use leasehold_memory::MemoryBackend;

use super::lock_all::{SUPPORT_LEVELS, Support, assert_all_free, locker_with};
use crate::support::{Faults, assert_free, ms, secs, spawn};

#[tokio::test]
async fn wait_times_out_at_its_deadline_and_frees_every_key() {
    for support in SUPPORT_LEVELS {
        let (locker, _, clock) = locker_with(support);
        let holder = locker.acquire("b").await.unwrap();

        let waiter = locker.clone();
        let waiting = spawn(async move {
            let started = waiter.runtime().now();
            let error = waiter.lock_all(["a", "b", "c"]).wait(ms(1_500)).await.unwrap_err();
            (error.kind(), waiter.runtime().now().since(started))
        });
        clock.advance(secs(2)).await;
        assert_eq!(waiting.await.unwrap(), (ErrorKind::Contended, ms(1_500)), "{support:?}");

        holder.release().await.unwrap();
        assert_all_free(&locker).await;
    }
}

#[tokio::test]
async fn large_set_does_not_overrun_its_deadline_by_a_round_trip_per_key() {
    let (backend, clock) = MemoryBackend::manual(1);
    let locker = Locker::new(backend.clone());
    let _holder = locker.acquire("63").await.unwrap();
    backend.set_latency(ms(20));

    let keys = (0..64).map(|number| format!("{number:02}"));
    let waiting = spawn(locker.lock_all(keys).wait(ms(100)));
    clock.advance(ms(200)).await;
    assert!(waiting.is_finished());
    assert_eq!(waiting.await.unwrap().unwrap_err().key().unwrap().as_str(), "63");
}

#[tokio::test]
async fn free_keys_are_acquired_after_the_deadline() {
    let (backend, clock) = MemoryBackend::manual(1);
    let locker = Locker::new(backend.clone());
    let _holder = locker.lock("00").ttl(secs(1)).await.unwrap();
    backend.set_latency(ms(20));

    let keys = (0..64).map(|number| format!("{number:02}"));
    let waiting = spawn(locker.lock_all(keys).wait(ms(1_100)));
    clock.advance(ms(1_200)).await;
    assert!(waiting.is_finished());
    assert_eq!(waiting.await.unwrap().unwrap().keys().count(), 64);
}

/// Spawns `count` tasks that each hold `key` once for `hold`, and lets them queue.
async fn take_turns(locker: &Locker, clock: &VirtualClock, key: &str, count: u32, hold: Duration) {
    for _ in 0..count {
        let runtime = locker.runtime().clone();
        spawn(locker.lock(key).wait_forever().with(move |_| runtime.sleep(hold)));
    }
    clock.settle().await;
}

/// Acquired keys are renewed during the wait, and have a full TTL when the guard is returned.
#[tokio::test]
async fn wait_longer_than_the_ttl_acquires_every_key() {
    for support in SUPPORT_LEVELS {
        let (locker, _, clock) = locker_with(support);
        take_turns(&locker, &clock, "c", 67, ms(300)).await;

        let waiter = locker.clone();
        let waiting = spawn(async move {
            waiter.lock_all(["a", "b", "c"]).ttl(secs(3)).wait_forever().await.unwrap()
        });
        for _ in 0..20 {
            clock.advance(secs(1)).await;
            assert!(locker.is_locked("a").await.unwrap(), "{support:?}");
        }

        clock.advance(ms(250)).await;
        assert!(waiting.is_finished(), "{support:?}");
        let all = waiting.await.unwrap();
        assert!(all.is_valid() && all.remaining() > ms(2_690), "{:?}", all.remaining());

        clock.advance(secs(3)).await;
        assert!(!all.is_valid(), "renewals stop once the guard is returned");
        assert_all_free(&locker).await;
    }
}

/// An extension before the guard is returned would keep the busy key idle for a round trip.
#[tokio::test]
async fn renewed_set_is_returned_without_a_last_extension() {
    let (locker, faults, clock) = locker_with(Support::Atomic);
    take_turns(&locker, &clock, "b", 9, secs(1)).await;
    let waiting = spawn(locker.lock_all(["a", "b"]));

    clock.advance(secs(9)).await;
    let all = waiting.await.unwrap().unwrap();
    assert_eq!(Faults::count(&faults.extends), 0);

    clock.advance(secs(600)).await;
    all.finish().await.unwrap();
}

#[tokio::test]
async fn wait_does_not_count_towards_the_max_lifetime() {
    for support in SUPPORT_LEVELS {
        let (locker, _, clock) = locker_with(support);
        take_turns(&locker, &clock, "b", 100, ms(500)).await;
        let request = locker.lock_all(["a", "b"]).keep_alive().max_lifetime(secs(45));
        let waiting = spawn(request.wait_forever());

        clock.advance(secs(50 + 45)).await;
        let all = waiting.await.unwrap().unwrap();
        assert!(all.is_valid(), "{support:?}");
        clock.advance(secs(30)).await;
        assert!(!all.is_valid(), "{support:?}");
    }
}

#[tokio::test]
async fn old_permit_is_not_a_long_holder() {
    let (locker, _, clock) = locker_with(Support::Atomic);
    let mode = Mode::Shared { limit: Limit::new(2).unwrap() };
    let _old = locker.lock("b").mode(mode).await.unwrap();
    clock.advance(secs(600)).await;
    let _young = locker.lock("b").mode(mode).ttl(secs(1)).await.unwrap();

    let waiting = spawn(locker.lock_all(["a", "b"]).mode(mode));
    clock.advance(ms(500)).await;
    assert!(locker.is_locked("a").await.unwrap(), "the set has given up its first permit");
    clock.advance(ms(500)).await;
    waiting.await.unwrap().unwrap().finish().await.unwrap();
}

/// Each wait is shorter than the renewal interval, and must not postpone the renewal.
#[tokio::test]
async fn acquired_keys_are_renewed_across_many_short_waits() {
    let (locker, _, clock) = locker_with(Support::OneByOne);
    for (name, turns) in [("b", 3), ("c", 6), ("d", 9), ("e", 12)] {
        take_turns(&locker, &clock, name, turns, ms(300)).await;
    }

    let waiter = locker.clone();
    let waiting = spawn(async move {
        waiter.lock_all(["a", "b", "c", "d", "e"]).ttl(secs(3)).wait_forever().await
    });
    clock.settle().await;
    let token = locker.inspect("a").await.unwrap().leases[0].token;

    clock.advance(ms(3_850)).await;
    let all = waiting.await.unwrap().unwrap();
    assert!(all.is_valid());
    assert_eq!(all.lease("a").unwrap().token(), token);
}

#[tokio::test]
async fn losing_a_key_during_the_wait_releases_the_others() {
    for support in SUPPORT_LEVELS {
        let (locker, _, clock) = locker_with(support);
        let holder = locker.acquire("c").await.unwrap();
        let waiting = spawn(locker.lock_all(["a", "b", "c"]));
        clock.advance(ms(100)).await;

        assert_eq!(locker.revoke("b").await.unwrap().leases, 1);
        clock.settle().await;
        assert_free(&locker, "a").await;

        holder.release().await.unwrap();
        let all = waiting.await.unwrap().unwrap();
        assert_eq!(all.keys().count(), 3);
        all.finish().await.unwrap();
        assert_all_free(&locker).await;
    }
}

#[tokio::test]
async fn long_holder_blocks_the_other_keys_for_2_s() {
    for support in SUPPORT_LEVELS {
        let (locker, _, clock) = locker_with(support);
        let holder = locker.acquire("b").await.unwrap();
        let waiting = spawn(locker.lock_all(["a", "b", "c"]).wait_forever());
        clock.advance(ms(500)).await;
        let later = spawn(locker.lock("b").wait_forever());

        clock.advance(ms(1_500)).await;
        for _ in 0..60 {
            assert_free(&locker, "a").await;
            assert_free(&locker, "c").await;
            clock.advance(secs(1)).await;
        }

        holder.release().await.unwrap();
        clock.settle().await;
        assert!(waiting.is_finished() && !later.is_finished(), "the set lost its place");
        assert_eq!(waiting.await.unwrap().unwrap().keys().count(), 3);
    }
}

/// If each set kept the free key for 2 s, together they would block it for two minutes.
#[tokio::test]
async fn many_sets_behind_a_long_holder_leave_the_other_key_free() {
    for support in SUPPORT_LEVELS {
        let (locker, _, clock) = locker_with(support);
        let _holder = locker.acquire("b").await.unwrap();
        let _sets: Vec<_> = (0..60).map(|_| spawn(locker.lock_all(["a", "b"]))).collect();

        clock.advance(secs(2)).await;
        assert_free(&locker, "a").await;
        assert_eq!(locker.inspect("b").await.unwrap().waiters.len(), 60);
    }
}

#[tokio::test]
async fn long_holder_in_a_moving_queue_is_noticed_within_5_s() {
    let (locker, _, clock) = locker_with(Support::Atomic);
    take_turns(&locker, &clock, "b", 200, ms(100)).await;
    take_turns(&locker, &clock, "b", 1, secs(60)).await;
    let _waiting = spawn(locker.lock_all(["a", "b"]).wait_forever());

    clock.advance(secs(20)).await;
    assert!(locker.is_locked("a").await.unwrap());

    clock.advance(secs(7)).await;
    assert_free(&locker, "a").await;
}

#[tokio::test]
async fn lock_all_yields_to_nested_locks_in_the_opposite_order() {
    for support in SUPPORT_LEVELS {
        let (locker, _, clock) = locker_with(support);
        let outer = locker.acquire("b").await.unwrap();
        let waiting = spawn(locker.lock_all(["a", "b"]));
        clock.settle().await;

        let inner = spawn(locker.lock("a"));
        clock.advance(secs(2)).await;
        assert!(inner.is_finished(), "a deadlock");

        // The set gets `b` while `a` is busy, and must not wait for `a` with it.
        outer.release().await.unwrap();
        clock.settle().await;
        assert_free(&locker, "b").await;

        inner.await.unwrap().unwrap().release().await.unwrap();
        waiting.await.unwrap().unwrap().finish().await.unwrap();
    }
}

#[tokio::test]
async fn lock_all_is_not_starved_by_long_holders_on_every_key() {
    for support in SUPPORT_LEVELS {
        let (locker, _, clock) = locker_with(support);
        for (key, hold) in [("a", 3_100), ("a", 3_300), ("b", 3_700), ("b", 3_900)] {
            let locker = locker.clone();
            spawn(async move {
                let work = |_| locker.runtime().sleep(ms(hold));
                while locker.lock(key).wait_forever().with(work).await.is_ok() {}
            });
        }
        clock.settle().await;

        let waiting = spawn(locker.lock_all(["a", "b"]).wait(secs(60)));
        clock.advance(secs(61)).await;
        waiting.await.unwrap().unwrap().finish().await.unwrap();
    }
}

#[tokio::test]
async fn lock_all_checks_a_moving_queue_at_most_every_5_s() {
    let (locker, faults, clock) = locker_with(Support::Atomic);
    take_turns(&locker, &clock, "hot", 1_000, ms(100)).await;
    let _set = spawn(locker.lock_all(["account", "hot"]).wait_forever());
    clock.advance(secs(10)).await;

    faults.acquires.store(0, Ordering::SeqCst);
    clock.advance(secs(60)).await;
    assert_eq!(Faults::count(&faults.acquires), 12);
    assert!(locker.is_locked("account").await.unwrap());
}

#[tokio::test]
async fn free_keys_share_one_token_after_an_outage() {
    for is_quarantine in [false, true] {
        let (locker, faults, clock) = locker_with(Support::Atomic);
        faults.quarantined.store(is_quarantine, Ordering::SeqCst);
        faults.reject_with(Some("LOADING"));
        let waiting = spawn(locker.lock_all(["a", "b"]));
        clock.advance(secs(3)).await;

        faults.quarantined.store(false, Ordering::SeqCst);
        faults.reject_with(None);
        clock.advance(secs(1)).await;
        let all = waiting.await.unwrap().unwrap();
        assert_eq!(all.lease("a").unwrap().id(), all.lease("b").unwrap().id());
    }
}

#[tokio::test]
async fn contended_set_can_be_downgraded() {
    let (locker, _, clock) = locker_with(Support::Atomic);
    take_turns(&locker, &clock, "b", 1, secs(3)).await;
    let waiting = spawn(locker.lock_all(["a", "b", "c"]));
    clock.advance(secs(3)).await;

    let mut all = waiting.await.unwrap().unwrap();
    assert_eq!(all.downgrade().await.unwrap(), Downgrade::Downgraded);
    for key in ["a", "b", "c"] {
        assert!(locker.write(key).try_acquire().await.unwrap().is_none());
        assert!(locker.read(key).try_acquire().await.unwrap().is_some());
    }
}

#[tokio::test]
async fn contended_set_has_its_min_hold_only_once_it_is_granted() {
    let (locker, _, clock) = locker_with(Support::Atomic);
    take_turns(&locker, &clock, "b", 1, secs(3)).await;
    let request = |wait| spawn(locker.lock_all(["a", "b"]).min_hold(secs(60)).wait(wait));
    let [failing, cancelled, patient] = [secs(1), secs(10), secs(10)].map(request);

    clock.advance(secs(1)).await;
    cancelled.abort();
    clock.advance(secs(1)).await;
    assert!(failing.await.unwrap().unwrap_err().is_contended());
    assert_free(&locker, "a").await;

    clock.advance(secs(2)).await;
    patient.await.unwrap().unwrap().finish().await.unwrap();
    clock.advance(secs(58)).await;
    assert!(locker.is_locked("a").await.unwrap() && locker.is_locked("b").await.unwrap());
}
