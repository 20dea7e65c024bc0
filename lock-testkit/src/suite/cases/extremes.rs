//! Maximum TTLs, deadlines, lengths and permit counts, in every call that accepts them.

use std::time::Duration;

use leasehold::{
    Capability, Downgrade, ErrorKind, Holder, LockKey, Mode, Release, Timestamp,
    backend::{AcquireRequest, ExtendRequest, ResumeRequest},
};

use crate::{
    call::Request,
    suite::trial::{Lease, Trial, expect_ok, ttl, with_min_hold, with_mode},
};

/// Asserts that `keys` stay locked for nearly the maximum TTL, counted from `requested_at`.
async fn assert_locked_for_max_ttl(trial: &Trial, keys: &[LockKey], requested_at: Timestamp) {
    let min_duration = trial.max_ttl().get() - trial.long_ttl().get() / 10;
    for key in keys {
        let leases = trial.inspect(key).await.leases;
        let remaining = leases.first().map_or(Duration::ZERO, |lease| lease.remaining);
        assert!(
            remaining + trial.now().since(requested_at) >= min_duration,
            "too short on {key}: {leases:?}"
        );
    }

    if trial.jump_clock((requested_at + min_duration).since(trial.now())).await {
        for key in keys {
            trial.assert_taken(key).await;
        }
    }
}

/// Makes `request` wait behind another lease, releases that one, and asserts the grant.
async fn expect_granted_after_wait(trial: &Trial, request: &AcquireRequest) -> Lease {
    let holder = trial.expect_lock(request.key()).await;
    let waiting = trial.spawn_acquire(request);
    trial.settle_briefly().await;

    if trial.has(Capability::Queue) {
        let waiter = trial.expect_waiters(request.key(), 1).await.waiters.remove(0);
        let expected = (request.holder(), request.mode(), request.permits());
        assert_eq!((&waiter.holder, waiter.mode, waiter.permits), expected);
    }

    assert_eq!(trial.release(&holder).await, Release::Released);
    trial.expect_wait_granted(waiting, request).await
}

pub(crate) async fn g3_every_kind_of_grant_can_have_the_longest_ttl(trial: &Trial) {
    let requested_at = trial.now();
    let request = |name| trial.request(&trial.key(name), trial.max_ttl());

    let mut keys = vec![expect_granted_after_wait(trial, &request("waiter")).await.key];
    if trial.has(Capability::Shared) {
        keys.push(trial.expect_granted(&with_mode(request("reader"), Mode::READ, 1)).await.key);
    }
    if trial.has(Capability::SeveralKeys) {
        let both = ["one of two", "two of two"].map(|name| trial.key(name));
        trial.expect_granted(&trial.multi_key_request(&both, trial.max_ttl())).await;
        keys.extend(both);
    }
    if trial.has(Capability::Downgrade) {
        let writer = trial.expect_granted(&request("downgraded")).await;
        assert_eq!(trial.downgrade(&writer).await, Downgrade::Downgraded);
        keys.push(writer.key);
    }

    assert_locked_for_max_ttl(trial, &keys, requested_at).await;
}

pub(crate) async fn g3_every_kind_of_renewal_can_have_the_longest_ttl(trial: &Trial) {
    let requested_at = trial.now();
    let longest = trial.max_ttl();
    let request = |name| trial.request(&trial.key(name), ttl(trial.long_ttl().get() / 2));
    let extension = |request: &AcquireRequest| ExtendRequest {
        key: request.key().clone(),
        id: request.id(),
        ttl: longest,
    };

    // Pair each kind of renewal with the request for the lease that it renews.
    let initial = request("repeated");
    let retry = AcquireRequest::new(initial.key().clone(), initial.id(), longest);
    let mut renewals =
        vec![(Request::TryAcquire(retry.with_holder(initial.holder().clone())), initial)];
    if trial.has(Capability::Shared) {
        let initial = with_mode(request("reader"), Mode::READ, 1);
        renewals.push((Request::Extend(extension(&initial)), initial));
    }
    if trial.has(Capability::Batch) {
        let initial = request("batch");
        let leases = vec![extension(&initial)];
        renewals.push((Request::ExtendMany { leases, deadline: Timestamp::MAX }, initial));
    }
    if trial.backend.handover().is_some() {
        let [detached, resumed] = ["detached", "resumed"].map(request);
        let resume =
            expect_ok(ResumeRequest::new(resumed.id(), trial.request(resumed.key(), longest)));
        renewals.push((Request::Detach(extension(&detached)), detached));
        renewals.push((Request::Resume(resume), resumed));
    }

    let mut keys = Vec::new();
    for (renewal, initial) in renewals {
        keys.push(trial.expect_granted(&initial).await.key);
        expect_ok(renewal.send_to(&*trial.backend).await);
    }
    assert_locked_for_max_ttl(trial, &keys, requested_at).await;
}

pub(crate) async fn g1_the_longest_minimum_hold_keeps_the_key(trial: &Trial) {
    let requested_at = trial.now();
    let request = |name| {
        with_min_hold(trial.request(&trial.key(name), trial.long_ttl()), trial.max_ttl().get())
    };
    let leases = [
        trial.expect_granted(&request("try")).await,
        expect_granted_after_wait(trial, &request("waiter")).await,
    ];

    for lease in &leases {
        assert_eq!(trial.release(lease).await, Release::Released);
    }
    assert_locked_for_max_ttl(trial, &leases.map(|lease| lease.key), requested_at).await;
}

/// These timeouts wrap to almost zero if they are stored as 32-bit microseconds or milliseconds.
pub(crate) async fn g7_a_wait_with_a_distant_deadline_goes_on(trial: &Trial) {
    for wait in [Duration::from_micros(1 << 32), Duration::from_millis(1 << 32)] {
        let key = trial.key(&format!("{wait:?}"));
        let holder = trial.expect_granted(&trial.request(&key, trial.max_ttl())).await;
        let request = trial.request(&holder.key, trial.long_ttl());
        let waiting =
            trial.spawn_acquire_until(&request, trial.now() + wait + trial.short_ttl().get() / 2);
        trial.settle_briefly().await;

        trial.wait_out(trial.short_ttl().get()).await;
        trial.jump_clock(wait.min(trial.max_ttl().get()) / 2).await;
        assert!(!waiting.is_finished(), "a wait of {wait:?} has ended: {:?}", waiting.await);

        assert_eq!(trial.release(&holder).await, Release::Released);
        trial.expect_wait_granted(waiting, &request).await;
    }
}

pub(crate) async fn g8_the_longest_holder_is_shown_whole(trial: &Trial) {
    let holder = Holder::new("é".repeat(Holder::MAX_LEN / 2));
    let holder = holder.and_then(|holder| holder.with_host("h".repeat(Holder::MAX_LEN)));
    let holder = expect_ok(holder).with_pid(u32::MAX);
    let request =
        |name| trial.request(&trial.key(name), trial.long_ttl()).with_holder(holder.clone());

    let immediate = trial.expect_granted(&request("try")).await;
    let waited = expect_granted_after_wait(trial, &request("waiter")).await;
    for lease in [immediate, waited] {
        assert_eq!(trial.inspect(&lease.key).await.leases[0].holder, holder);
    }
}

/// A backend that prefixes its keys may reject these as too long, but must not truncate them.
pub(crate) async fn g1_the_longest_keys_differ_or_are_refused(trial: &Trial) {
    let filler = "x".repeat(LockKey::MAX_LEN - trial.key_text("a").len());
    for last in ["a", "b"] {
        let request = trial.request(&trial.key(&format!("{filler}{last}")), trial.long_ttl());
        match trial.backend.try_acquire(&request).await {
            Err(error) => assert!(!error.is_retryable(), "the longest key: {error}"),
            Ok(outcome) => {
                let lease = trial.unwrap_grant(&request, &outcome);
                trial.assert_taken(&lease.key).await;
            }
        }
    }
}

pub(crate) async fn g1_the_most_permits_can_be_waited_for_and_given_back(trial: &Trial) {
    const MAX: u32 = u32::MAX;
    let key = trial.key("a");
    let lease = expect_granted_after_wait(trial, &trial.shared_request(&key, MAX, MAX)).await;
    trial.expect_held(&trial.shared_request(&key, MAX, 1)).await;
    trial.assert_summary_matches(&key).await;

    let Some(downgrader) = trial.backend.downgrader() else { return };
    match downgrader.keep_permits(&key, lease.id, MAX - 1).await {
        Err(error) if error.kind() == ErrorKind::Unsupported => return,
        result => assert_eq!(expect_ok(result), Downgrade::Downgraded),
    }

    trial.expect_held(&trial.shared_request(&key, MAX, 2)).await;
    trial.expect_granted(&trial.shared_request(&key, MAX, 1)).await;
}
