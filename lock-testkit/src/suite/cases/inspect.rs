//! `inspect` and `summary` return an accurate snapshot of a key, and change nothing.

use leasehold::{KeyState, Limit, Mode, Release};

use crate::suite::trial::{Trial, expect_ok, with_mode};

pub(crate) async fn g8_an_unused_key_shows_nothing(trial: &Trial) {
    let key = trial.key("a");
    assert_eq!(trial.inspect(&key).await, KeyState::default());

    let lease = trial.expect_lock(&key).await;
    assert_eq!(trial.release(&lease).await, Release::Released);
    assert_eq!(trial.inspect(&key).await, KeyState::default());
}

pub(crate) async fn g8_a_lease_is_shown_as_it_was_asked(trial: &Trial) {
    let request = trial.request(&trial.key("a"), trial.long_ttl());
    let lease = trial.expect_granted(&request).await;

    let state = trial.inspect(&lease.key).await;
    assert!(state.is_locked());
    let [info] = &state.leases[..] else {
        panic!("expected one lease, got {state:?}");
    };

    assert_eq!(&info.holder, request.holder());
    assert_eq!((info.mode, info.permits), (request.mode(), 1));
    assert_eq!(info.token, lease.grant.token);
    assert!(!info.released);
    assert!(info.remaining <= request.ttl().get() + trial.resolution());
}

pub(crate) async fn g8_a_holder_is_shown_whole(trial: &Trial) {
    let name = "worker \"7\" | {a} % 日本";
    let holder = leasehold::Holder::new(name)
        .and_then(|holder| holder.with_host("web-1.example"))
        .map(|holder| holder.with_pid(4_000_000_000));
    let holder = holder.unwrap_or_else(|error| panic!("{error}"));

    let key = trial.key("a");
    trial.expect_granted(&trial.request(&key, trial.long_ttl()).with_holder(holder.clone())).await;
    assert_eq!(trial.inspect(&key).await.leases[0].holder, holder);
}

pub(crate) async fn g8_remaining_and_age_run_with_time(trial: &Trial) {
    let long = trial.long_ttl().get();
    let elapsed = trial.short_ttl().get();
    let lease = trial.expect_lock(&trial.key("a")).await;
    trial.wait_out(elapsed).await;

    let info = trial.inspect(&lease.key).await.leases.remove(0);
    if trial.is_virtual() {
        assert_eq!(info.age, elapsed + trial.resolution());
        assert!(info.remaining + info.age >= long);
    }

    // Allow for 5% drift between the server's clock and ours.
    assert!(info.age >= elapsed * 19 / 20, "too young: {info:?}");
    assert!(info.remaining <= long + trial.resolution() - elapsed * 19 / 20, "too long: {info:?}");
}

pub(crate) async fn g8_leases_are_shown_oldest_first_with_mode_and_permits(trial: &Trial) {
    let key = trial.key("a");
    let requests = [3, 1, 2].map(|permits| trial.shared_request(&key, 7, permits));
    for request in &requests {
        trial.expect_granted(request).await;
    }

    let state = trial.inspect(&key).await;
    assert_eq!(state.leases.len(), 3);
    for (info, request) in state.leases.iter().zip(&requests) {
        assert_eq!(&info.holder, request.holder());
        assert_eq!((info.mode, info.permits), (request.mode(), request.permits()));
    }
}

pub(crate) async fn g6_waiters_are_shown_in_order(trial: &Trial) {
    let holder = trial.expect_lock(&trial.key("a")).await;
    let requests = [1, 2, 3].map(|_| trial.request(&holder.key, trial.long_ttl()));
    let mut waiting = Vec::new();
    for (index, request) in requests.iter().enumerate() {
        waiting.push(trial.expect_queued(request, index + 1).await);
    }

    let state = trial.inspect(&holder.key).await;
    let actual: Vec<_> = state.waiters.iter().map(|waiter| &waiter.holder).collect();
    let expected: Vec<_> = requests.iter().map(|request| request.holder()).collect();
    assert_eq!(actual, expected);
    assert!(state.waiters.iter().all(|waiter| waiter.mode.is_exclusive() && waiter.permits == 1));
    assert!(state.waiters.is_sorted_by(|waiter, next| waiter.waited >= next.waited), "{state:?}");
}

pub(crate) async fn g6_a_shared_waiter_is_shown_with_mode_and_permits(trial: &Trial) {
    let holder = trial.expect_lock(&trial.key("a")).await;
    let request = trial.shared_request(&holder.key, 5, 3);
    let _waiting = trial.expect_queued(&request, 1).await;

    let waiter = trial.inspect(&holder.key).await.waiters.remove(0);
    assert_eq!((waiter.mode, waiter.permits), (request.mode(), 3));
}

pub(crate) async fn g8_inspecting_changes_nothing(trial: &Trial) {
    let lease = trial.expect_lock(&trial.key("a")).await;
    let first = trial.inspect(&lease.key).await;

    for _ in 0..5 {
        let again = trial.inspect(&lease.key).await;
        assert_eq!(again.leases[0].token, first.leases[0].token);
        assert!(again.leases[0].remaining <= first.leases[0].remaining);
    }

    assert_eq!(trial.release(&lease).await, Release::Released);
}

/// A client trusts its lease until `since + ttl`, so the lease must not expire before then.
pub(crate) async fn g3_validity_is_never_longer_than_the_lease(trial: &Trial) {
    let lease = trial.expect_lock(&trial.key("a")).await;
    assert!(lease.grant.since <= trial.now(), "a grant from the future: {:?}", lease.grant);
    trial.assert_validity_within_lease(&lease).await;
}

/// A backend may compute `summary` from counters, which must agree with the leases themselves.
pub(crate) async fn g8_a_summary_agrees_with_a_look_at_everything(trial: &Trial) {
    let key = trial.key("a");
    trial.assert_summary_matches(&key).await;

    let lease = trial.expect_granted(&trial.request(&key, trial.long_ttl())).await;
    trial.assert_summary_matches(&key).await;

    trial.release(&lease).await;
    trial.assert_summary_matches(&key).await;
}

pub(crate) async fn g8_a_summary_counts_the_permits_that_are_taken(trial: &Trial) {
    let limit = expect_ok(Limit::new(5));
    for (round, ttl) in trial.growing_ttls().enumerate() {
        let key = trial.key(&round.to_string());
        let long_lease = trial.expect_granted(&trial.shared_request(&key, 5, 1)).await;
        let requested_at = trial.now();
        trial.expect_granted(&with_mode(trial.request(&key, ttl), Mode::Shared { limit }, 2)).await;

        let summary = expect_ok(trial.backend.summary(&key).await);
        if trial.may_have_expired(requested_at, ttl) {
            continue;
        }
        assert_eq!((summary.permits, summary.limit), (3, Some(limit)));
        assert_eq!(summary.exclusive, None);

        trial.wait_out(ttl.get()).await;
        assert_eq!(trial.assert_summary_matches(&key).await.permits, 1);

        trial.release(&long_lease).await;
        assert!(!trial.assert_summary_matches(&key).await.is_locked());
        return;
    }
}
