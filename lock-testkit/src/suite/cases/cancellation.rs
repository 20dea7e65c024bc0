//! Cancel safety (G5): a future that is dropped at any await point leaks no lease or queue entry.

use std::{future::Future, pin::pin, task::Poll};

use leasehold::{LockKey, Release};

use crate::suite::trial::Trial;

/// Each case drops its future after every number of polls below this limit.
const POLL_LIMIT: usize = 8;

/// Polls `future` at most `polls` times, pausing briefly after each, and drops it. Returns whether
/// it completed.
async fn poll_and_drop<F: Future + Send>(trial: &Trial, future: F, polls: usize) -> bool {
    let mut future = pin!(future);
    for _ in 0..polls {
        let polled = std::future::poll_fn(|context| Poll::Ready(future.as_mut().poll(context)));
        if polled.await.is_ready() {
            return true;
        }
        trial.settle_briefly().await;
    }
    false
}

pub(crate) async fn g5_a_dropped_try_that_is_given_up_leaves_nothing(trial: &Trial) {
    for polls in 0..POLL_LIMIT {
        let request = trial.request(&trial.key(&polls.to_string()), trial.long_ttl());
        poll_and_drop(trial, trial.backend.try_acquire(&request), polls).await;

        trial.release_id(request.key(), request.id()).await;
        trial.assert_free(request.key()).await;
    }
}

pub(crate) async fn g5_a_dropped_acquire_that_is_given_up_leaves_nothing(trial: &Trial) {
    for polls in 0..POLL_LIMIT {
        let request = trial.request(&trial.key(&polls.to_string()), trial.long_ttl());
        let acquire = trial.backend.acquire(&request, trial.far_deadline());
        poll_and_drop(trial, acquire, polls).await;

        trial.release_id(request.key(), request.id()).await;
        trial.assert_free(request.key()).await;
        assert_queue_empties(trial, request.key()).await;
    }
}

/// Even if its id is never released, a dropped waiter neither takes the key nor blocks others.
pub(crate) async fn g5_a_dropped_wait_leaves_by_itself(trial: &Trial) {
    for polls in 0..POLL_LIMIT {
        let holder = trial.expect_lock(&trial.key(&polls.to_string())).await;
        let dropped = trial.request(&holder.key, trial.long_ttl());
        let acquire = trial.backend.acquire(&dropped, trial.far_deadline());
        let completed = poll_and_drop(trial, acquire, polls).await;
        assert!(!completed, "a wait for a held key ended");
        assert_queue_empties(trial, &holder.key).await;

        let request = trial.request(&holder.key, trial.long_ttl());
        let waiting = trial.spawn_acquire(&request);
        assert_eq!(trial.release(&holder).await, Release::Released);
        let next = trial.expect_wait_granted(waiting, &request).await;

        assert_eq!(trial.release(&next).await, Release::Released);
        trial.assert_free(&holder.key).await;
    }
}

/// If a key is granted to a waiter that is never polled again, releasing its id frees the key.
pub(crate) async fn g5_a_grant_to_a_waiter_that_is_gone_is_given_back(trial: &Trial) {
    for polls in 1..POLL_LIMIT {
        let holder = trial.expect_lock(&trial.key(&polls.to_string())).await;
        let dropped = trial.request(&holder.key, trial.long_ttl());

        {
            let mut acquire = pin!(trial.backend.acquire(&dropped, trial.far_deadline()));
            for _ in 0..polls {
                let polled = futures::poll!(acquire.as_mut());
                assert!(polled.is_pending(), "a wait for a held key ended");
                trial.settle_briefly().await;
            }

            assert_eq!(trial.release(&holder).await, Release::Released);
            trial.settle_briefly().await;
        }

        trial.release_id(&holder.key, dropped.id()).await;
        trial.assert_free(&holder.key).await;
        assert_queue_empties(trial, &holder.key).await;
    }
}

/// The first waiter is dropped either before the release, or after it but before its next poll.
pub(crate) async fn g5_a_dropped_wait_does_not_stop_the_one_behind_it(trial: &Trial) {
    for (polls, woken) in (0..POLL_LIMIT).flat_map(|polls| [(polls, false), (polls, true)]) {
        let holder = trial.expect_lock(&trial.key(&format!("{polls} {woken}"))).await;
        let dropped = trial.request(&holder.key, trial.long_ttl());
        let second = trial.request(&holder.key, trial.long_ttl());

        let waiting = {
            let mut acquire = pin!(trial.backend.acquire(&dropped, trial.far_deadline()));
            for _ in 0..polls {
                assert!(futures::poll!(acquire.as_mut()).is_pending());
                trial.settle_briefly().await;
            }

            let waiting = trial.spawn_acquire(&second);
            trial.settle_briefly().await;
            if woken {
                assert_eq!(trial.release(&holder).await, Release::Released);
            }
            waiting
        };

        // Another client's call could overtake the dropped wait's last attempt, which would then
        // take the key unnoticed.
        let leases = trial.inspect_after(&dropped).await.leases;
        if !woken {
            assert_eq!(trial.release(&holder).await, Release::Released);
        } else if leases.iter().any(|lease| lease.holder == *dropped.holder()) {
            // The dropped wait has completed on another thread, and owns the key.
            trial.release_id(&holder.key, dropped.id()).await;
        }

        trial.expect_wait_granted(waiting, &second).await;
    }
}

pub(crate) async fn g5_a_dropped_release_can_be_repeated(trial: &Trial) {
    for polls in 0..POLL_LIMIT {
        let lease = trial.expect_lock(&trial.key(&polls.to_string())).await;
        poll_and_drop(trial, trial.backend.release(&lease.key, lease.id), polls).await;

        trial.release(&lease).await;
        assert_eq!(trial.release(&lease).await, Release::NotHeld);
        trial.assert_free(&lease.key).await;
    }
}

pub(crate) async fn g5_a_dropped_extend_leaves_the_lease_to_its_holder(trial: &Trial) {
    for polls in 0..POLL_LIMIT {
        let lease = trial.expect_lock(&trial.key(&polls.to_string())).await;
        let extend = trial.backend.extend(&lease.key, lease.id, trial.long_ttl());
        poll_and_drop(trial, extend, polls).await;

        trial.assert_taken(&lease.key).await;
        assert_eq!(trial.release(&lease).await, Release::Released);
        trial.assert_free(&lease.key).await;
    }
}

pub(crate) async fn g5_a_dropped_acquire_of_several_keys_leaves_nothing(trial: &Trial) {
    for polls in 0..POLL_LIMIT {
        let keys = ["a", "b"].map(|name| trial.key(&format!("{name}{polls}")));
        let holder = trial.expect_lock(&keys[1]).await;
        let request = trial.multi_key_request(&keys, trial.long_ttl());
        poll_and_drop(trial, trial.backend.acquire(&request, trial.far_deadline()), polls).await;

        for key in &keys {
            trial.release_id(key, request.id()).await;
        }
        assert_eq!(trial.release(&holder).await, Release::Released);

        for key in &keys {
            assert_queue_empties(trial, key).await;
            trial.assert_free(key).await;
        }
    }
}

async fn assert_queue_empties(trial: &Trial, key: &LockKey) {
    trial.expect_state(key, "no waiters", |state| state.waiters.is_empty()).await;
}
