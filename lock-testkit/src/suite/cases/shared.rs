//! Shared leases (G1): permits are counted exactly, and never exceed the limit.

use std::sync::Arc;

use leasehold::{ErrorKind, Limit, Mode, Release, backend::TryAcquire};

use crate::suite::{
    sequence::RevocationLog,
    trial::{Trial, with_mode},
};

pub(crate) async fn g1_racing_tries_never_exceed_the_limit(trial: &Trial) {
    let key = trial.key("a");
    let requests: Vec<_> = (0..16).map(|_| trial.shared_request(&key, 5, 2)).collect();
    let tries = requests.iter().map(|request| trial.try_acquire(request));
    let outcomes = futures::future::join_all(tries).await;

    let is_granted = |outcome: &&TryAcquire| matches!(outcome, TryAcquire::Granted(_));
    assert_eq!(outcomes.iter().filter(is_granted).count(), 2, "{outcomes:?}");
}

pub(crate) async fn g1_readers_are_not_limited(trial: &Trial) {
    let key = trial.key("a");
    for _ in 0..40 {
        trial.expect_granted(&trial.read_request(&key)).await;
    }
    assert_eq!(trial.inspect(&key).await.leases.len(), 40);
}

pub(crate) async fn g8_the_limit_of_a_waiter_is_in_use_too(trial: &Trial) {
    let writer = trial.expect_lock(&trial.key("a")).await;
    let waiter = trial.shared_request(&writer.key, 3, 1);
    let waiting = trial.expect_queued(&waiter, 1).await;
    trial.expect_error(&trial.shared_request(&writer.key, 4, 1), ErrorKind::LimitMismatch).await;

    assert_eq!(trial.release(&writer).await, Release::Released);
    let permit = trial.expect_wait_granted(waiting, &waiter).await;
    assert_eq!(trial.release(&permit).await, Release::Released);

    // With the permit gone, the key accepts another limit.
    trial.expect_granted(&trial.shared_request(&writer.key, 4, 1)).await;
}

pub(crate) async fn g1_the_largest_limit_and_its_permits_count_exactly(trial: &Trial) {
    let key = trial.key("a");
    let limit = Limit::new(u32::MAX).unwrap_or(Limit::UNLIMITED);
    let request =
        with_mode(trial.request(&key, trial.long_ttl()), Mode::Shared { limit }, u32::MAX - 1);
    trial.expect_granted(&request).await;

    trial.expect_held(&trial.shared_request(&key, u32::MAX, 2)).await;
    trial.expect_granted(&trial.shared_request(&key, u32::MAX, 1)).await;
    trial.expect_held(&trial.shared_request(&key, u32::MAX, 1)).await;
}

pub(crate) async fn g1_unlimited_permits_do_not_overflow(trial: &Trial) {
    let key = trial.key("a");
    for _ in 0..3 {
        let request = with_mode(trial.request(&key, trial.long_ttl()), Mode::READ, u32::MAX);
        trial.expect_granted(&request).await;
    }

    trial.expect_held(&trial.shared_request(&key, u32::MAX, 1)).await;
}

/// Notifications are best effort, so the revoked holder need not get one.
pub(crate) async fn g4_a_revocation_by_token_notifies_no_other_holder(trial: &Trial) {
    let log = Arc::<RevocationLog>::default();
    trial.admin().watch_revocations(Arc::downgrade(&log) as _);

    let key = trial.key("a");
    let spared = trial.expect_granted(&trial.read_request(&key)).await;
    let revoked = trial.expect_granted(&trial.read_request(&key)).await;

    assert_eq!(trial.revoke_lease(&revoked).await, 1);
    assert_eq!(trial.revoke_lease(&revoked).await, 0);
    assert_eq!(trial.release(&spared).await, Release::Released);
    trial.settle_fully().await;
    assert!(!log.0.lock().contains(&spared.id), "{spared:?} was reported as revoked, and was not");
}
