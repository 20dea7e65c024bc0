//! A backend supports exactly the capabilities that it declares.

use leasehold::{Capability, ErrorKind, LockBackend};

use crate::suite::trial::{Trial, with_min_hold};

/// An unsupported request must fail with [`ErrorKind::Unsupported`], without any partial effect.
pub(crate) async fn g8_what_is_not_declared_is_refused_as_unsupported(trial: &Trial) {
    let key = trial.key("a");
    let lacks = |capability| !trial.has(capability);

    if lacks(Capability::Shared) {
        trial.expect_error(&trial.read_request(&key), ErrorKind::Unsupported).await;
        trial.expect_error(&trial.shared_request(&key, 3, 1), ErrorKind::Unsupported).await;
    }

    if lacks(Capability::SeveralKeys) {
        let request = trial.multi_key_request(&[key.clone(), trial.key("b")], trial.long_ttl());
        trial.expect_error(&request, ErrorKind::Unsupported).await;
    }

    if lacks(Capability::MinHold) {
        let request = with_min_hold(trial.request(&key, trial.long_ttl()), trial.short_ttl().get());
        trial.expect_error(&request, ErrorKind::Unsupported).await;
    }

    trial.assert_free(&key).await;
}

/// The optional interfaces match the declaration, and a backend without a queue shows no waiters.
pub(crate) async fn g8_what_is_declared_is_there(trial: &Trial) {
    assert_eq!(trial.backend.admin().is_some(), trial.has(Capability::Admin));
    assert_eq!(trial.backend.batch().is_some(), trial.has(Capability::Batch));
    assert_eq!(trial.backend.downgrader().is_some(), trial.has(Capability::Downgrade));
    if trial.has(Capability::Queue) {
        return; // Other cases test the queue.
    }

    let holder = trial.expect_lock(&trial.key("a")).await;
    let waiting = trial.spawn_acquire(&trial.request(&holder.key, trial.long_ttl()));
    trial.wait_out(trial.short_ttl().get()).await;

    let state = trial.inspect(&holder.key).await;
    assert_eq!(state.waiters, [], "there is a queue");
    trial.expect_cancelled(waiting).await;
}
