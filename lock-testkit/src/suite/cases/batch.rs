//! Batched extension, for backends with the `Batch` capability.

use leasehold::{Extension, LockBackend, Release, Timestamp, backend::ExtendRequest};

use crate::suite::trial::{Lease, Trial};

/// Extends `leases` to the long TTL in one batch. An entry of the result is `None` if it failed.
pub(super) async fn extend_many(trial: &Trial, leases: &[&Lease]) -> Vec<Option<Extension>> {
    let Some(batch) = trial.backend.batch() else {
        panic!("the backend declares `batch` but has no batch()");
    };

    let requests: Vec<_> = leases
        .iter()
        .map(|lease| ExtendRequest { key: lease.key.clone(), id: lease.id, ttl: trial.long_ttl() })
        .collect();
    let outcomes = batch.extend_many(&requests, Timestamp::MAX).await;
    outcomes.into_iter().map(Result::ok).collect()
}

pub(crate) async fn g4_a_batch_answers_each_lease_for_itself_in_order(trial: &Trial) {
    let live = trial.expect_lock(&trial.key("live")).await;
    let released = trial.expect_lock(&trial.key("released")).await;
    trial.release(&released).await;
    let foreign = Lease { id: trial.new_id(), ..live.clone() };
    let other = trial.expect_lock(&trial.key("other")).await;

    let outcomes = extend_many(trial, &[&live, &released, &foreign, &other, &live]).await;
    let extended = Some(Extension::Extended);
    let lost = Some(Extension::Lost);
    assert_eq!(outcomes, [extended, lost, lost, extended, extended]);

    trial.assert_free(&released.key).await;
    assert_eq!(trial.release(&live).await, Release::Released);
}

pub(crate) async fn g3_a_batch_moves_every_end(trial: &Trial) {
    for ttl in trial.growing_ttls() {
        let requested_at = trial.now();
        let mut leases = Vec::new();
        for number in 0..5 {
            let request = trial.request(&trial.key(&number.to_string()), ttl);
            leases.push(trial.expect_granted(&request).await);
        }

        let outcomes = extend_many(trial, &leases.iter().collect::<Vec<_>>()).await;
        if trial.may_have_expired(requested_at, ttl) {
            // Free the keys for the next attempt.
            trial.wait_out(ttl.get()).await;
            for lease in &leases {
                trial.release(lease).await;
            }
            continue;
        }
        assert_eq!(outcomes, [Some(Extension::Extended); 5]);

        trial.wait_out(ttl.get()).await;
        for lease in &leases {
            trial.assert_taken(&lease.key).await;
        }
        return;
    }
}

pub(crate) async fn g8_an_empty_batch_has_no_answers(trial: &Trial) {
    assert_eq!(extend_many(trial, &[]).await, []);
}
