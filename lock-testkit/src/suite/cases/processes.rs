//! Guarantees between processes. These cases apply only if the fixture has a second client.

use std::{thread, time::Duration};

use futures::future::join;
use leasehold::{
    Capability, ErrorKind, Extension, FencingToken, LockBackend, Release,
    backend::{AcquireRequest, Raise, Resume, ResumeRequest, TryAcquire},
};

use crate::suite::trial::{Lease, MAX_TRANSIT, Trial, expect_ok, ttl, with_min_hold};

/// One client may serialize its requests, so only two clients are certain to race.
pub(crate) async fn g1_of_two_clients_that_try_at_once_at_most_one_is_granted(trial: &Trial) {
    if !trial.require_second_client() {
        return;
    }

    for round in 0..50 {
        let key = trial.key(&round.to_string());
        let [one, other] = [(); 2].map(|()| trial.request(&key, trial.long_ttl()));
        let outcomes = join(trial.try_acquire(&one), trial.try_acquire(&other)).await;

        let both_granted = matches!(outcomes, (TryAcquire::Granted(_), TryAcquire::Granted(_)));
        assert!(!both_granted, "two clients hold {key}: {outcomes:?}");
    }
}

/// Detects a backend whose waiters only poll occasionally, which passes every other case. A busy
/// machine delays some handoffs, so a few consecutive prompt ones are enough.
pub(crate) async fn g7_a_release_wakes_the_waiter_of_another_client(trial: &Trial) {
    const REQUIRED_STREAK: usize = 4;

    if !trial.require_second_client() {
        return;
    }

    let mut holder = trial.expect_lock(&trial.key("a")).await;
    let mut delays = Vec::new();
    let mut streak = 0;

    while streak < REQUIRED_STREAK {
        assert!(delays.len() < 30, "a waiter of another client is not woken: it waited {delays:?}");
        let request = trial.request(&holder.key, trial.long_ttl());
        let waiting = trial.expect_queued(&request, 1).await;

        let release_start = trial.now();
        assert_eq!(trial.release(&holder).await, Release::Released);
        let release_end = trial.now();
        holder = trial.expect_wait_granted(waiting, &request).await;

        // The duration of the release stands in for the backend's latency.
        let waited = trial.now().since(release_end);
        let in_time = waited <= trial.wake_up_limit() + release_end.since(release_start) * 4;
        streak = if in_time { streak + 1 } else { 0 };
        delays.push(waited);
    }
}

/// A crashed process does not leave the queue, refresh its entry or accept its grant.
pub(crate) async fn g7_a_dead_waiter_does_not_block_the_queue(trial: &Trial) {
    let Some(mut process) = trial.second_process().await else { return };
    let holder = trial.expect_lock(&trial.key("a")).await;
    let long = trial.long_ttl().get();

    process.spawn_acquire(trial.request(&holder.key, trial.short_ttl()), long * 2);
    let deadline = trial.now() + long / 2;
    while trial.inspect(&holder.key).await.waiters.is_empty() {
        assert!(trial.now() < deadline, "the waiter is not shown");
        if trial.has_simulated_time() {
            // A simulated clock does not wait for the other thread, so give it some real time.
            thread::park_timeout(Duration::from_millis(2));
        }
        trial.tick().await;
    }
    process.freeze();

    let live = trial.request(&holder.key, trial.long_ttl());
    let waiting = trial.spawn_acquire(&live);
    trial.settle_briefly().await;

    assert_eq!(trial.release(&holder).await, Release::Released);
    trial.advance_clock(long / 2).await;
    trial.expect_wait_granted(waiting, &live).await;
}

/// A process that shuts down must not remove another process's leases or waiters.
pub(crate) async fn g4_a_client_that_signs_off_touches_nobody(trial: &Trial) {
    let Some(leaving) = trial.take_second_client() else { return };
    let used = trial.request(&trial.key("used"), trial.long_ttl());
    let before = expect_granted_on(trial, &*leaving, &used).await;
    assert_eq!(expect_ok(leaving.release(&before.key, before.id).await), Release::Released);

    let holder = trial.expect_lock(&trial.key("a")).await;
    let request = trial.request(&holder.key, trial.long_ttl());
    let waiting = trial.spawn_acquire(&request);
    trial.settle_briefly().await;

    expect_ok(leaving.sign_off().await);
    trial.assert_taken(&holder.key).await;
    assert_eq!(trial.release(&holder).await, Release::Released);
    trial.expect_wait_granted(waiting, &request).await;

    let after = trial.assert_free(&before.key).await;
    assert!(after.grant.token > before.grant.token, "{after:?} after {before:?}");
}

/// Signing off must keep the client's leases, minimum holds, tokens and released ids. Other
/// processes rely on them, and another `Locker` on the same backend may still hold a lease.
pub(crate) async fn g1_what_a_client_was_promised_outlasts_its_sign_off(trial: &Trial) {
    let Some(leaving) = trial.take_second_client() else { return };
    let start = trial.now();
    let request = |name| trial.request(&trial.key(name), trial.long_ttl());

    // Leave behind leases that must keep their keys locked.
    let mut surviving = vec![expect_granted_on(trial, &*leaving, &request("held")).await];
    if trial.has(Capability::MinHold) {
        let permit =
            trial.has(Capability::Shared).then(|| trial.shared_request(&trial.key("permit"), 1, 1));
        for request in permit.into_iter().chain([request("hold")]) {
            let request = with_min_hold(request, trial.long_ttl().get());
            let lease = expect_granted_on(trial, &*leaving, &request).await;
            assert_eq!(expect_ok(leaving.release(&lease.key, lease.id).await), Release::Released);
            surviving.push(lease);
        }
    }

    let mut detached = None;
    if let Some(handover) = leaving.handover() {
        let lease = expect_granted_on(trial, &*leaving, &request("detached")).await;
        let outcome = handover.detach(&lease.key, lease.id, trial.long_ttl()).await;
        assert_eq!(expect_ok(outcome), Extension::Extended);
        detached = Some(lease);
    }

    // Leave behind a token to exceed, and two released ids, of which one was never granted.
    let [released, never_granted] = ["released", "given up"].map(request);
    let mut token = expect_granted_on(trial, &*leaving, &released).await.grant.token;
    if let Some(voter) = leaving.voter() {
        token = FencingToken::new(token.get() + 1_000_000).unwrap_or(token);
        assert_eq!(
            expect_ok(voter.raise(released.key(), released.id(), token).await),
            Raise::Raised
        );
    }

    let released_at = trial.now();
    for delayed in [&released, &never_granted] {
        expect_ok(leaving.release(delayed.key(), delayed.id()).await);
    }

    expect_ok(leaving.sign_off().await);
    trial.settle_briefly().await;

    let after = trial.assert_free(released.key()).await;
    assert!(after.grant.token > token, "{after:?} after the token {token}");

    for delayed in [&released, &never_granted] {
        let response = trial.backend.try_acquire(delayed).await;
        let is_rejected = response.as_ref().is_err_and(|error| error.kind() == ErrorKind::IdReused);
        assert!(
            is_rejected || trial.may_have_expired(released_at, ttl(MAX_TRANSIT)),
            "{delayed:?}: {response:?}"
        );
    }

    for lease in surviving.iter().chain(&detached) {
        let leases = trial.inspect(&lease.key).await.leases;
        let remaining = leases.first().map_or(Duration::ZERO, |info| info.remaining);
        let lifetime = trial.now().since(start) + remaining;
        assert!(
            lifetime > trial.long_ttl().get() * 9 / 10,
            "after the sign-off, {lease:?} is shorter or gone: the key has {leases:?}"
        );
        trial.assert_taken(&lease.key).await;
    }

    if let Some((lease, handover)) = detached.zip(trial.backend.handover()) {
        let resume = expect_ok(ResumeRequest::new(lease.id, request("detached")));
        assert_ne!(expect_ok(handover.resume(&resume).await), Resume::Lost, "{lease:?}");
    }
}

async fn expect_granted_on(
    trial: &Trial,
    client: &dyn LockBackend,
    request: &AcquireRequest,
) -> Lease {
    trial.unwrap_grant(request, &expect_ok(client.try_acquire(request).await))
}
