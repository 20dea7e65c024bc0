//! FIFO queues (G6): a released key goes to the first waiter.

use leasehold::Release;

use crate::suite::trial::Trial;

pub(crate) async fn g6_a_freed_key_goes_to_the_waiter_not_to_a_newcomer(trial: &Trial) {
    let holder = trial.expect_lock(&trial.key("a")).await;
    let request = trial.request(&holder.key, trial.long_ttl());
    let waiting = trial.expect_queued(&request, 1).await;

    assert_eq!(trial.release(&holder).await, Release::Released);
    trial.assert_taken(&holder.key).await;

    trial.expect_wait_granted(waiting, &request).await;
    trial.assert_taken(&holder.key).await;
}

/// A waiter's TTL starts at the grant, not when it joined the queue.
pub(crate) async fn g3_a_waiter_is_granted_its_whole_ttl(trial: &Trial) {
    let holder = trial.expect_lock(&trial.key("a")).await;
    let request = trial.request(&holder.key, trial.long_ttl());
    let waiting = trial.expect_queued(&request, 1).await;
    trial.wait_out(trial.short_ttl().get()).await;

    assert_eq!(trial.release(&holder).await, Release::Released);
    let lease = trial.expect_wait_granted(waiting, &request).await;
    assert_eq!(lease.grant.ttl, request.ttl());
    assert!(lease.grant.since <= trial.now());

    let info = trial.inspect(&lease.key).await.leases.remove(0);
    if trial.is_virtual() {
        assert_eq!(info.remaining + info.age, request.ttl().get());
    }

    let expiry = trial.now() + info.remaining + info.remaining / 100 + trial.resolution();
    assert!(lease.grant.since + lease.grant.ttl.get() <= expiry);
}
