//! Downgrades to a read lock or to fewer permits. Only the part that is given up becomes free.

use leasehold::{Downgrade, Effect, ErrorKind, Mode, Result};

use crate::suite::trial::{Lease, Trial};

pub(crate) async fn g2_a_downgraded_lease_keeps_its_token_and_age(trial: &Trial) {
    let writer = trial.expect_lock(&trial.key("a")).await;
    trial.wait_out(trial.short_ttl().get()).await;
    assert_eq!(trial.downgrade(&writer).await, Downgrade::Downgraded);

    let state = trial.inspect(&writer.key).await;
    let shown: Vec<_> =
        state.leases.iter().map(|lease| (lease.token, lease.mode, lease.permits)).collect();
    assert_eq!(shown, [(writer.grant.token, Mode::READ, 1)]);
    assert!(state.leases[0].age >= trial.short_ttl().get() * 19 / 20, "counted from the downgrade");
}

/// Reduces `lease` to `permits`. If the backend does not support that, asserts that the call had no
/// effect and returns `None`.
async fn keep_or_assert_unsupported(
    trial: &Trial,
    lease: &Lease,
    permits: u32,
) -> Option<Result<Downgrade>> {
    let leases_before = trial.inspect(&lease.key).await.leases.len();
    let result = trial.downgrader().keep_permits(&lease.key, lease.id, permits).await;

    match result {
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            assert_eq!(error.effect(), Effect::None);
            assert_eq!(trial.inspect(&lease.key).await.leases.len(), leases_before);
            None
        }
        result => Some(result),
    }
}

pub(crate) async fn g1_permits_given_back_are_free_and_no_others(trial: &Trial) {
    let lease = trial.expect_granted(&trial.shared_request(&trial.key("a"), 4, 3)).await;
    let [two, three] = [2, 3].map(|permits| trial.shared_request(&lease.key, 4, permits));
    trial.expect_held(&two).await;

    let Some(result) = keep_or_assert_unsupported(trial, &lease, 2).await else { return };
    assert_eq!(result.ok(), Some(Downgrade::Downgraded));

    trial.expect_held(&three).await;
    trial.expect_granted(&two).await;
    trial.expect_held(&trial.shared_request(&lease.key, 4, 1)).await;

    let shown = trial.inspect(&lease.key).await.leases.remove(0);
    assert_eq!((shown.token, shown.permits), (lease.grant.token, 2));
}

pub(crate) async fn g7_who_waits_is_granted_permits_that_are_given_back(trial: &Trial) {
    let lease = trial.expect_granted(&trial.shared_request(&trial.key("a"), 4, 4)).await;
    let waiter = trial.shared_request(&lease.key, 4, 2);
    let waiting = trial.expect_queued(&waiter, 1).await;

    let Some(result) = keep_or_assert_unsupported(trial, &lease, 2).await else { return };
    assert_eq!(result.ok(), Some(Downgrade::Downgraded));
    trial.expect_wait_granted(waiting, &waiter).await;
}

pub(crate) async fn g8_permits_can_only_be_given_back(trial: &Trial) {
    let permit = trial.expect_granted(&trial.shared_request(&trial.key("a"), 4, 1)).await;
    let writer = trial.expect_lock(&trial.key("b")).await;

    for (lease, permits) in [(&permit, 2), (&writer, 1)] {
        let Some(result) = keep_or_assert_unsupported(trial, lease, permits).await else { return };
        let rejection = result.map_err(|error| (error.kind(), error.effect()));
        assert_eq!(rejection, Err((ErrorKind::IdReused, Effect::None)), "{permits} of {lease:?}");
    }

    // Keeping all permits succeeds, because the call may be a retry after a lost response.
    let retry = keep_or_assert_unsupported(trial, &permit, 1).await.and_then(Result::ok);
    assert_eq!(retry, Some(Downgrade::Downgraded));
    trial.expect_granted(&trial.shared_request(&permit.key, 4, 3)).await;
}
