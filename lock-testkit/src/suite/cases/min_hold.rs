//! Waiting behind a minimum hold, which keeps a key locked for a while after its release.

use leasehold::Release;

use crate::suite::trial::{Trial, with_min_hold};

pub(crate) async fn g7_a_waiter_is_granted_when_a_minimum_hold_ends(trial: &Trial) {
    let initial =
        with_min_hold(trial.request(&trial.key("a"), trial.long_ttl()), trial.short_ttl().get());
    let lease = trial.expect_granted(&initial).await;
    assert_eq!(trial.release(&lease).await, Release::Released);

    let request = trial.request(&lease.key, trial.long_ttl());
    let waiting = trial.spawn_acquire(&request);
    trial.wait_out(trial.short_ttl().get()).await;

    let next = trial.expect_wait_granted(waiting, &request).await;
    assert!(next.grant.token > lease.grant.token);
}

/// A release brings the expiry forward to the end of the minimum hold. A waiter must notice, even
/// if it was sleeping until the original expiry.
pub(crate) async fn g7_a_release_that_moves_the_end_wakes_a_waiter_in_time(trial: &Trial) {
    let min_hold = trial.short_ttl().get();
    let initial = with_min_hold(trial.request(&trial.key("a"), trial.long_ttl()), min_hold);
    let lease = trial.expect_granted(&initial).await;
    let request = trial.request(&lease.key, trial.long_ttl());
    let waiting = trial.spawn_acquire(&request);
    trial.settle().await;

    assert_eq!(trial.release(&lease).await, Release::Released);
    trial.wait_out(min_hold).await;
    trial.expect_wait_granted(waiting, &request).await;
}
