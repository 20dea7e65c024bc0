//! Guarantees across a server crash. These cases apply only if the fixture can restart the server.

use futures::{FutureExt as _, StreamExt as _, stream::FuturesOrdered};
use leasehold::{
    Capability, Extension, FencingToken, LeaseInfo, LockKey, Mode, Result, Timestamp, Ttl,
    backend::{Acquire, AcquireRequest, ExtendRequest, ResumeRequest, TryAcquire},
};

use crate::{
    call::{Request, Response},
    suite::{
        sequence::{had_no_effect, restart_and_expect_recovery, suspend_across_restart},
        trial::{Lease, Trial, expect_ok, ttl, with_min_hold, with_mode},
    },
};

/// After one or two polls, most backends have sent a request but not yet read its response.
const POLL_COUNTS: [u32; 2] = [1, 2];

/// A call that is suspended after `polls` polls, while the server restarts.
struct InterruptedCall {
    call: Request,
    polls: u32,
}

/// Covers every kind of wait on both clients. Generated sequences only have queued waits.
pub(crate) async fn g7_a_wait_outlasts_a_restart(trial: &Trial) {
    if !trial.require_restart() {
        return;
    }

    let mut requests = Vec::new();
    for client in ["first", "second"] {
        let [exclusive, read, a, b] =
            ["one", "read", "a", "b"].map(|name| trial.key(&format!("{client}:{name}")));
        requests.push(trial.request(&exclusive, trial.long_ttl()));
        if trial.has(Capability::Shared) {
            requests.push(trial.read_request(&read));
        }
        if trial.has(Capability::SeveralKeys) {
            requests.push(trial.multi_key_request(&[a, b], trial.long_ttl()));
        }
    }

    let (first_half, second_half) = requests.split_at(requests.len() / 2);
    for (one, other) in first_half.iter().zip(second_half) {
        trial.assign_to_other_client(other.id(), one.id());
    }

    let mut holders = Vec::new();
    let mut waits = Vec::new();
    for request in &requests {
        holders.push(trial.expect_lock(request.key()).await);
        waits.push(trial.spawn_acquire_until(request, Timestamp::MAX));
    }
    trial.settle_fully().await;

    restart_and_expect_recovery(trial).await;
    trial.settle().await;

    for (holder, wait) in holders.iter().zip(&mut waits) {
        if wait.is_finished() && !trial.may_have_expired(holder.grant.since, holder.grant.ttl) {
            panic!("a restart has ended the wait behind {holder:?}: {:?}", wait.await);
        }
        let release = || trial.backend.release(&holder.key, holder.id);
        expect_ok(trial.retry_after_restart(release).await);
    }

    for result in trial.run_clients(waits).await {
        assert!(matches!(result, Ok(Ok(Acquire::Granted(_)))), "a wait over a restart: {result:?}");
    }
}

/// A wait that is resent after a reconnect must keep its original deadline.
pub(crate) async fn g8_a_wait_keeps_its_deadline_over_a_restart(trial: &Trial) {
    if !trial.require_restart() {
        return;
    }

    let holder = trial.expect_lock(&trial.key("a")).await;
    let timeout = if trial.has_simulated_time() {
        trial.long_ttl().get() / 2
    } else {
        trial.short_ttl().get() * 4
    };
    let deadline = trial.now() + timeout;
    let waiting =
        trial.spawn_acquire_until(&trial.request(&holder.key, trial.long_ttl()), deadline);

    trial.sleep(timeout * 3 / 4).await;
    restart_and_expect_recovery(trial).await;
    trial.wait_out(deadline.since(trial.now())).await;

    let due = trial.now();
    let result = trial.expect_finished(waiting).await;
    let delay = trial.now().since(due);
    // In real time, a busy machine can be that late.
    assert!(
        delay < timeout / 2 || !trial.has_simulated_time(),
        "a wait has ended {delay:?} too late"
    );

    match result {
        Ok(Acquire::TimedOut(_)) => {}
        Ok(Acquire::Granted(_)) if trial.may_have_expired(holder.grant.since, holder.grant.ttl) => {
        }
        Err(error) if error.is_retryable() => {}
        result => panic!("the wait behind {holder:?} has ended with {result:?}"),
    }
}

/// Covers every mutating call. Generated sequences interrupt only some of them with a restart.
pub(crate) async fn g8_a_call_that_a_restart_fails_without_effect_has_none(trial: &Trial) {
    if !trial.require_restart() {
        return;
    }

    let start = trial.now();
    let initial_ttl = ttl(trial.long_ttl().get() / 3);
    let snapshot = |key: LockKey| async move {
        let leases =
            expect_ok(trial.retry_after_restart(|| trial.backend.inspect(&key)).await).leases;
        // A restart may double the remaining time, whereas a renewal triples it.
        let was_renewed = |lease: &LeaseInfo| lease.remaining > trial.long_ttl().get() * 3 / 4;
        let terms = |lease: &LeaseInfo| {
            (lease.token, lease.mode, lease.permits, lease.released, was_renewed(lease))
        };
        leases.iter().map(terms).collect::<Vec<_>>()
    };

    let mut calls = Vec::new();
    let mut before = Vec::new();
    for polls in POLL_COUNTS {
        for call in mutating_calls(trial, initial_ttl).await {
            before.push(snapshot(call.keys()[0].clone()).await);
            calls.push(InterruptedCall { call, polls });
        }
    }

    let responses = send_across_restart(trial, &calls).await;
    for ((InterruptedCall { call, .. }, response), before) in
        calls.iter().zip(responses).zip(before)
    {
        if had_no_effect(&response) {
            let after = snapshot(call.keys()[0].clone()).await;
            let is_consistent = after == before || trial.may_have_expired(start, initial_ttl);
            assert!(
                is_consistent,
                "{call:?} has made a change, from {before:?} to {after:?}, but its result claims \
                 no effect: {response:?}"
            );
        }
    }
}

/// Builds each kind of mutating call, on separate keys whose leases last for `initial_ttl`.
async fn mutating_calls(trial: &Trial, initial_ttl: Ttl) -> Vec<Request> {
    let key = || trial.key(&trial.new_id().expose_hex());
    let request = || trial.request(&key(), initial_ttl);
    let new_lease = || async { trial.expect_granted(&request()).await };
    let renewal =
        |lease: Lease| ExtendRequest { key: lease.key, id: lease.id, ttl: trial.long_ttl() };

    let released = new_lease().await;
    let mut calls = vec![
        Request::TryAcquire(request()),
        Request::Extend(renewal(new_lease().await)),
        Request::Release { key: released.key, id: released.id },
    ];

    if trial.has(Capability::Shared) {
        calls.push(Request::TryAcquire(trial.read_request(&key())));
    }
    if trial.has(Capability::MinHold) {
        calls.push(Request::TryAcquire(with_min_hold(request(), initial_ttl.get())));
    }
    if trial.has(Capability::SeveralKeys) {
        calls.push(Request::TryAcquire(trial.multi_key_request(&[key(), key()], initial_ttl)));
    }
    if trial.has(Capability::Batch) {
        let leases = vec![renewal(new_lease().await)];
        calls.push(Request::ExtendMany { leases, deadline: trial.far_deadline() });
    }
    if trial.has(Capability::Admin) {
        calls.push(Request::Revoke(new_lease().await.key));
    }
    if trial.has(Capability::Downgrade) {
        let Lease { key, id, .. } = new_lease().await;
        calls.push(Request::Downgrade { key, id });
    }
    if trial.has(Capability::Downgrade) && trial.has(Capability::Shared) {
        let Lease { key, id, .. } =
            trial.expect_granted(&with_mode(request(), Mode::READ, 2)).await;
        calls.push(Request::KeepPermits { key, id, permits: 1 });
    }

    if trial.backend.voter().is_some() {
        let Lease { key, id, grant } = new_lease().await;
        let token = FencingToken::new(grant.token.get() + 1).unwrap_or(grant.token);
        calls.push(Request::Raise { key, id, token });
    }
    if trial.backend.handover().is_some() {
        let Lease { key, id, .. } = new_lease().await;
        let resume = expect_ok(ResumeRequest::new(id, trial.request(&key, initial_ttl)));
        calls.push(Request::Resume(resume));
        calls.push(Request::Detach(renewal(new_lease().await)));
    }

    calls
}

/// A revocation that is sent twice would also revoke the next holder.
pub(crate) async fn g4_a_revocation_is_not_repeated_after_a_restart(trial: &Trial) {
    if !trial.require_restart() {
        return;
    }

    let start = trial.now();
    let mut calls = Vec::new();
    let mut waiters = Vec::new();
    for polls in POLL_COUNTS {
        let key = trial.expect_lock(&trial.key(&polls.to_string())).await.key;
        let next = trial.request(&key, trial.long_ttl());
        waiters.push((trial.spawn_acquire(&next), next));
        calls.push(InterruptedCall { call: Request::Revoke(key), polls });
    }
    trial.settle_fully().await;

    send_across_restart(trial, &calls).await;

    for (waiting, next) in waiters {
        if !waiting.is_finished() {
            waiting.abort();
        } else if let Ok(Acquire::Granted(_)) = trial.expect_finished(waiting).await {
            let renew = || trial.backend.extend(next.key(), next.id(), trial.long_ttl());
            let is_live = expect_ok(trial.retry_after_restart(renew).await) == Extension::Extended;
            assert!(
                is_live || trial.may_have_expired(start, trial.long_ttl()),
                "the next holder is revoked too"
            );
        }
    }
}

/// Starts all calls, restarts the server while they are suspended, and returns their results.
async fn send_across_restart(trial: &Trial, calls: &[InterruptedCall]) -> Vec<Result<Response>> {
    let restart = restart_and_expect_recovery(trial).boxed().shared();
    let mut sent = Vec::new();
    for InterruptedCall { call, polls } in calls {
        let call = call.send_to(&*trial.backend).boxed();
        sent.push(suspend_across_restart(trial, restart.clone(), call, *polls));
    }

    // Unlike `join_all`, this polls a call only when it was woken.
    FuturesOrdered::from_iter(sent).collect().await
}

/// The server must either keep the lease, or grant nothing until it has certainly expired.
pub(crate) async fn g1_a_restart_gives_a_held_key_to_nobody_else(trial: &Trial) {
    if !trial.require_restart() {
        return;
    }

    let lease = trial.expect_lock(&trial.key("a")).await;
    trial.restart().await;
    assert_still_held(trial, &lease).await;

    // A quarantine rejects every key, so only an attempt after it shows that the lease survived.
    let request = trial.request(&trial.key("free"), trial.long_ttl());
    expect_granted_after_quarantine(trial, &request).await;
    assert_still_held(trial, &lease).await;
}

/// Asserts that the other client cannot acquire the key, unless the lease may have expired.
async fn assert_still_held(trial: &Trial, lease: &Lease) {
    let other = trial.request(&lease.key, trial.long_ttl());
    trial.assign_to_other_client(other.id(), lease.id);

    let outcome = expect_ok(trial.retry_after_restart(|| trial.backend.try_acquire(&other)).await);
    let granted = matches!(outcome, TryAcquire::Granted(_));
    assert!(
        !granted || trial.may_have_expired(lease.grant.since, lease.grant.ttl),
        "after a restart, {outcome:?} beside {lease:?}"
    );
}

pub(crate) async fn g2_tokens_grow_over_a_restart(trial: &Trial) {
    if !trial.require_restart() {
        return;
    }

    let before = trial.assert_free(&trial.key("a")).await;
    trial.restart().await;

    let after =
        expect_granted_after_quarantine(trial, &trial.request(&before.key, trial.long_ttl())).await;
    assert!(after.grant.token > before.grant.token, "{after:?} after {before:?}");
}

/// Asserts that `request` is granted after a quarantine, which may last as long as the longest TTL.
async fn expect_granted_after_quarantine(trial: &Trial, request: &AcquireRequest) -> Lease {
    let deadline = trial.now() + trial.long_ttl().get() * 2;
    let outcome = trial.run_clients_within(
        trial.long_ttl().get() * 5 / 2,
        [trial.backend.acquire(request, deadline)],
    );

    match outcome.await.pop() {
        Some(Ok(Acquire::Granted(grant))) => {
            trial.unwrap_grant(request, &TryAcquire::Granted(grant))
        }
        other => panic!("a free key is not granted after a restart: {other:?}"),
    }
}
