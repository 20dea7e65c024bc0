//! A lease is reduced to a read lock or to fewer permits. Meanwhile, nobody else can take what it
//! keeps.

use leasehold::{Downgrade, Effect, ErrorKind, Mode, Result};

use crate::suite::trial::{Lease, Trial};

pub(crate) async fn g2_a_downgraded_lease_keeps_its_token_and_age(trial: &Trial) {
    let writer = trial.hold(&trial.key("a")).await;
    trial.pass(trial.short().get()).await;
    assert_eq!(trial.downgrade(&writer).await, Downgrade::Downgraded);
    let state = trial.inspect(&writer.key).await;
    let shown: Vec<_> = state.leases.iter().map(|it| (it.token, it.mode, it.permits)).collect();
    assert_eq!(shown, [(writer.grant.token, Mode::READ, 1)]);
    assert!(state.leases[0].age >= trial.short().get() * 19 / 20, "counted from the downgrade");
}

/// Gives permits back until the lease has `permits` of them. `None` if the backend does not support
/// that, and so changed nothing.
async fn kept(trial: &Trial, lease: &Lease, permits: u32) -> Option<Result<Downgrade>> {
    let before = trial.inspect(&lease.key).await.leases.len();
    let kept = trial.downgrader().keep_permits(&lease.key, lease.id, permits).await;
    match kept {
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            assert_eq!(error.effect(), Effect::None);
            assert_eq!(trial.inspect(&lease.key).await.leases.len(), before);
            None
        }
        kept => Some(kept),
    }
}

pub(crate) async fn g1_permits_given_back_are_free_and_no_others(trial: &Trial) {
    let most = trial.grant(&trial.shared(&trial.key("a"), 4, 3)).await;
    let [two, three] = [2, 3].map(|permits| trial.shared(&most.key, 4, permits));
    trial.held(&two).await;
    let Some(kept) = kept(trial, &most, 2).await else { return };
    assert_eq!(kept.ok(), Some(Downgrade::Downgraded));
    trial.held(&three).await;
    trial.grant(&two).await;
    trial.held(&trial.shared(&most.key, 4, 1)).await;
    let shown = trial.inspect(&most.key).await.leases.remove(0);
    assert_eq!((shown.token, shown.permits), (most.grant.token, 2));
}

pub(crate) async fn g7_who_waits_is_granted_permits_that_are_given_back(trial: &Trial) {
    let all = trial.grant(&trial.shared(&trial.key("a"), 4, 4)).await;
    let waiter = trial.shared(&all.key, 4, 2);
    let waiting = trial.queue(&waiter, 1).await;
    let Some(kept) = kept(trial, &all, 2).await else { return };
    assert_eq!(kept.ok(), Some(Downgrade::Downgraded));
    trial.soon_granted(waiting, &waiter).await;
}

pub(crate) async fn g8_permits_can_only_be_given_back(trial: &Trial) {
    let one = trial.grant(&trial.shared(&trial.key("a"), 4, 1)).await;
    let writer = trial.hold(&trial.key("b")).await;
    for (lease, permits) in [(&one, 2), (&writer, 1)] {
        let Some(kept) = kept(trial, lease, permits).await else { return };
        let refused = kept.map_err(|error| (error.kind(), error.effect()));
        assert_eq!(refused, Err((ErrorKind::IdReused, Effect::None)), "{permits} of {lease:?}");
    }
    // Keeping all permits succeeds: the call may be a repetition whose first answer was lost.
    let again = kept(trial, &one, 1).await.and_then(Result::ok);
    assert_eq!(again, Some(Downgrade::Downgraded));
    trial.grant(&trial.shared(&one.key, 4, 3)).await;
}
