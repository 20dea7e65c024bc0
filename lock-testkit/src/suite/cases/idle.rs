//! Behaviour over hours or weeks of simulated time. In real time, the cases use short pauses.

use std::time::Duration;

use leasehold::{ErrorKind, Extension, Release};

use crate::suite::trial::{Lease, MAX_TRANSIT, Trial};

const HOUR: Duration = Duration::from_hours(1);

/// A backend that discards idle keys must still grant greater tokens for them afterwards.
pub(crate) async fn g2_tokens_grow_over_a_long_idle_time(trial: &Trial) {
    let key = trial.key("a");
    let mut last = trial.assert_free(&key).await;

    for idle in [HOUR / 30, HOUR * 2, HOUR * 24 * 40] {
        let expiring = trial.expect_granted(&trial.request(&key, trial.short_ttl())).await;
        assert!(expiring.grant.token > last.grant.token, "{expiring:?} after {last:?}");

        // Jump if possible, since the backend's periodic timers would fire too often in 40 days.
        if !trial.jump_clock(idle).await {
            let pause = if trial.has_simulated_time() {
                idle.min(HOUR * 2)
            } else {
                trial.short_ttl().get()
            };
            trial.wait_out(pause).await;
        }

        last = trial.assert_free(&key).await;
        assert!(
            last.grant.token > expiring.grant.token,
            "{last:?} after {expiring:?} and {idle:?}"
        );
    }
}

/// Keeps `lease` alive for ten long TTLs. In real time, renews it only once.
async fn assert_stays_renewable(trial: &Trial, lease: &Lease) {
    let is_simulated = trial.has_simulated_time();
    let renewals = if is_simulated { 30 } else { 1 };
    let interval = if is_simulated { trial.long_ttl().get() / 3 } else { trial.short_ttl().get() };

    for _ in 0..renewals {
        assert_eq!(trial.extend(lease, trial.long_ttl()).await, Extension::Extended);
        trial.wait_out(interval).await;
    }
}

/// A renewal must also preserve the lease's metadata, such as its holder and token.
pub(crate) async fn g3_a_lease_can_be_renewed_for_long(trial: &Trial) {
    let request = trial.request(&trial.key("a"), trial.long_ttl());
    let lease = trial.expect_granted(&request).await;
    assert_stays_renewable(trial, &lease).await;

    let leases = trial.inspect(&lease.key).await.leases;
    let leases: Vec<_> = leases.iter().map(|info| (info.token, &info.holder)).collect();
    assert_eq!(leases, [(lease.grant.token, request.holder())]);
    trial.assert_taken(&lease.key).await;

    assert_eq!(trial.release(&lease).await, Release::Released);
    assert!(trial.assert_free(&lease.key).await.grant.token > lease.grant.token);
}

pub(crate) async fn g6_waiters_keep_their_places_for_long(trial: &Trial) {
    let mut holder = trial.expect_lock(&trial.key("a")).await;
    let mut queue = Vec::new();
    for position in 1..=3 {
        let request = trial.request(&holder.key, trial.long_ttl());
        let deadline = trial.now() + HOUR.max(trial.long_ttl().get() * 20);
        queue.push((trial.spawn_acquire_until(&request, deadline), request));
        trial.expect_waiters(&holder.key, position).await;
        if position == 2 {
            assert_stays_renewable(trial, &holder).await;
        }
    }

    for (waiting, request) in queue {
        assert_eq!(trial.release(&holder).await, Release::Released);
        holder = trial.expect_wait_granted(waiting, &request).await;
        trial.assert_validity_within_lease(&holder).await;
    }
}

pub(crate) async fn g5_an_id_stays_given_up_while_its_acquire_may_arrive(trial: &Trial) {
    let delayed = trial.request(&trial.key("a"), trial.short_ttl());
    let start = trial.now();

    let check = async {
        trial.release_id(delayed.key(), delayed.id()).await;
        // Another client's use of the key must not erase the released id.
        trial.assert_free(delayed.key()).await;

        trial.sleep_until(start + MAX_TRANSIT).await;
        trial.expect_error(&delayed, ErrorKind::IdReused).await;
    };
    trial.with_time_limit(MAX_TRANSIT * 5 / 4, check).await;
}
