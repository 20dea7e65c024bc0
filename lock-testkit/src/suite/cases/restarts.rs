//! Promises over a crash of the server. A case does not apply if the fixture has no restart.

use futures::{FutureExt as _, StreamExt as _, stream::FuturesOrdered};
use leasehold::{
    Capability, Extension, FencingToken, LeaseInfo, LockKey, Mode, Result, Timestamp, Ttl,
    backend::{Acquire, AcquireRequest, ExtendRequest, ResumeRequest, TryAcquire},
};

use crate::{
    call::{Request, Response},
    suite::{
        sequence::{had_no_effect, restart_until_it_grants, suspend_over},
        trial::{Lease, Trial, expect_ok, holding, in_mode, ttl},
    },
};

/// After one of these numbers of polls, most backends have sent a call and not read its answer.
const POLLS: [u32; 2] = [1, 2];

/// Each way to wait, of each client. Generated sequences have only those that a queue shows.
pub(crate) async fn g7_a_wait_outlasts_a_restart(trial: &Trial) {
    if !trial.can_restart() {
        return;
    }
    let mut requests = Vec::new();
    for client in ["first", "second"] {
        let [one, read, a, b] =
            ["one", "read", "a", "b"].map(|it| trial.key(&format!("{client}:{it}")));
        requests.push(trial.request(&one, trial.long()));
        requests.extend(trial.has(Capability::Shared).then(|| trial.read(&read)));
        requests.extend(
            trial.has(Capability::SeveralKeys).then(|| trial.request_all(&[a, b], trial.long())),
        );
    }
    let (of_one, of_the_other) = requests.split_at(requests.len() / 2);
    for (one, other) in of_one.iter().zip(of_the_other) {
        trial.give_to_the_other_client(other.id(), one.id());
    }
    let mut holders = Vec::new();
    let mut waits = Vec::new();
    for request in &requests {
        holders.push(trial.hold(request.key()).await);
        waits.push(trial.wait_until(request, Timestamp::MAX));
    }
    trial.linger().await;
    restart_until_it_grants(trial).await;
    trial.settle().await;
    for (holder, wait) in holders.iter().zip(&mut waits) {
        if wait.is_finished() && !trial.too_late(holder.grant.since, holder.grant.ttl) {
            panic!("a restart has ended the wait behind {holder:?}: {:?}", wait.await);
        }
        expect_ok(trial.once_it_answers(|| trial.backend.release(&holder.key, holder.id)).await);
    }
    for ended in trial.finish(waits).await {
        assert!(matches!(ended, Ok(Ok(Acquire::Granted(_)))), "a wait over a restart: {ended:?}");
    }
}

/// A wait that is sent again must not get its whole time again, or lose its deadline.
pub(crate) async fn g8_a_wait_keeps_its_deadline_over_a_restart(trial: &Trial) {
    if !trial.can_restart() {
        return;
    }
    let holder = trial.hold(&trial.key("a")).await;
    let length =
        if trial.time_is_free() { trial.long().get() / 2 } else { trial.short().get() * 4 };
    let deadline = trial.now() + length;
    let waiting = trial.wait_until(&trial.request(&holder.key, trial.long()), deadline);
    trial.idle(length * 3 / 4).await;
    restart_until_it_grants(trial).await;
    trial.pass(deadline.since(trial.now())).await;
    let due = trial.now();
    let ended = trial.soon(waiting).await;
    let late = trial.now().since(due);
    // In real time, a busy machine can be that late.
    assert!(late < length / 2 || !trial.time_is_free(), "a wait has ended {late:?} too late");
    match ended {
        Ok(Acquire::TimedOut(_)) => {}
        Ok(Acquire::Granted(_)) if trial.too_late(holder.grant.since, holder.grant.ttl) => {}
        Err(error) if error.is_retryable() => {}
        ended => panic!("the wait behind {holder:?} has ended with {ended:?}"),
    }
}

/// Generated sequences meet only some of these calls in a restart.
pub(crate) async fn g8_a_call_that_a_restart_fails_without_effect_has_none(trial: &Trial) {
    if !trial.can_restart() {
        return;
    }
    let began = trial.now();
    let first = ttl(trial.long().get() / 3);
    let leases_of = |key: LockKey| async move {
        let leases = expect_ok(trial.once_it_answers(|| trial.backend.inspect(&key)).await).leases;
        // A restart may double a lease, and a renewal triples it.
        let was_renewed = |it: &LeaseInfo| it.remaining > trial.long().get() * 3 / 4;
        let terms = |it: &LeaseInfo| (it.token, it.mode, it.permits, it.released, was_renewed(it));
        leases.iter().map(terms).collect::<Vec<_>>()
    };
    let mut calls = Vec::new();
    let mut before = Vec::new();
    for polls in POLLS {
        for call in changes(trial, first).await {
            before.push(leases_of(call.keys()[0].clone()).await);
            calls.push((call, polls));
        }
    }
    let answers = send_over_a_restart(trial, &calls).await;
    for (((call, _), answer), before) in calls.iter().zip(answers).zip(before) {
        if had_no_effect(&answer) {
            let after = leases_of(call.keys()[0].clone()).await;
            let is_true = after == before || trial.too_late(began, first);
            assert!(is_true, "{call:?} has made {after:?} of {before:?}, and says {answer:?}");
        }
    }
}

/// Each call that changes a key, on a key of its own. The leases that they name last for `first`.
async fn changes(trial: &Trial, first: Ttl) -> Vec<Request> {
    let key = || trial.key(&trial.id().expose_hex());
    let request = || trial.request(&key(), first);
    let hold = || async { trial.grant(&request()).await };
    let renewal = |it: Lease| ExtendRequest { key: it.key, id: it.id, ttl: trial.long() };
    let released = hold().await;
    let mut calls = vec![
        Request::TryAcquire(request()),
        Request::Extend(renewal(hold().await)),
        Request::Release { key: released.key, id: released.id },
    ];
    if trial.has(Capability::Shared) {
        calls.push(Request::TryAcquire(trial.read(&key())));
    }
    if trial.has(Capability::MinHold) {
        calls.push(Request::TryAcquire(holding(request(), first.get())));
    }
    if trial.has(Capability::SeveralKeys) {
        calls.push(Request::TryAcquire(trial.request_all(&[key(), key()], first)));
    }
    if trial.has(Capability::Batch) {
        let leases = vec![renewal(hold().await)];
        calls.push(Request::ExtendMany { leases, deadline: trial.far() });
    }
    if trial.has(Capability::Admin) {
        calls.push(Request::Revoke(hold().await.key));
    }
    if trial.has(Capability::Downgrade) {
        let Lease { key, id, .. } = hold().await;
        calls.push(Request::Downgrade { key, id });
    }
    if trial.has(Capability::Downgrade) && trial.has(Capability::Shared) {
        let Lease { key, id, .. } = trial.grant(&in_mode(request(), Mode::READ, 2)).await;
        calls.push(Request::KeepPermits { key, id, permits: 1 });
    }
    if trial.backend.voter().is_some() {
        let Lease { key, id, grant } = hold().await;
        let token = FencingToken::new(grant.token.get() + 1).unwrap_or(grant.token);
        calls.push(Request::Raise { key, id, token });
    }
    if trial.backend.handover().is_some() {
        let Lease { key, id, .. } = hold().await;
        calls.push(Request::Resume(expect_ok(ResumeRequest::new(id, trial.request(&key, first)))));
        calls.push(Request::Detach(renewal(hold().await)));
    }
    calls
}

/// Its second copy would hit the next holder.
pub(crate) async fn g4_a_revocation_is_not_repeated_after_a_restart(trial: &Trial) {
    if !trial.can_restart() {
        return;
    }
    let began = trial.now();
    let mut calls = Vec::new();
    let mut waiters = Vec::new();
    for polls in POLLS {
        let key = trial.hold(&trial.key(&polls.to_string())).await.key;
        let next = trial.request(&key, trial.long());
        waiters.push((trial.wait(&next), next));
        calls.push((Request::Revoke(key), polls));
    }
    trial.linger().await;
    send_over_a_restart(trial, &calls).await;
    for (waiting, next) in waiters {
        if !waiting.is_finished() {
            waiting.abort();
        } else if let Ok(Acquire::Granted(_)) = trial.soon(waiting).await {
            let renew = || trial.backend.extend(next.key(), next.id(), trial.long());
            let is_live = expect_ok(trial.once_it_answers(renew).await) == Extension::Extended;
            assert!(
                is_live || trial.too_late(began, trial.long()),
                "the next holder is revoked too"
            );
        }
    }
}

/// Polls each call so many times, and lets it go on after the server has crashed.
async fn send_over_a_restart(trial: &Trial, calls: &[(Request, u32)]) -> Vec<Result<Response>> {
    let restart = restart_until_it_grants(trial).boxed().shared();
    let mut sent = Vec::new();
    for (call, polls) in calls {
        let call = call.send_to(&*trial.backend).boxed();
        sent.push(suspend_over(trial, restart.clone(), call, *polls));
    }
    // Unlike `join_all`, this polls a call only when it was woken.
    FuturesOrdered::from_iter(sent).collect().await
}

/// The server keeps the lease, or grants nothing until it must have ended.
pub(crate) async fn g1_a_restart_gives_a_held_key_to_nobody_else(trial: &Trial) {
    if !trial.can_restart() {
        return;
    }
    let lease = trial.hold(&trial.key("a")).await;
    trial.restart().await;
    expect_still_held(trial, &lease).await;

    // A quarantine refuses every key, so only a try after it shows that the server has the lease.
    granted_at_last(trial, &trial.request(&trial.key("free"), trial.long())).await;
    expect_still_held(trial, &lease).await;
}

/// A rival of the holder is refused, unless the lease may have run out.
async fn expect_still_held(trial: &Trial, lease: &Lease) {
    let other = trial.request(&lease.key, trial.long());
    trial.give_to_the_other_client(other.id(), lease.id);
    let outcome = expect_ok(trial.once_it_answers(|| trial.backend.try_acquire(&other)).await);
    let granted = matches!(outcome, TryAcquire::Granted(_));
    assert!(
        !granted || trial.too_late(lease.grant.since, lease.grant.ttl),
        "after a restart, {outcome:?} beside {lease:?}"
    );
}

pub(crate) async fn g2_tokens_grow_over_a_restart(trial: &Trial) {
    if !trial.can_restart() {
        return;
    }
    let before = trial.is_free(&trial.key("a")).await;
    trial.restart().await;
    let after = granted_at_last(trial, &trial.request(&before.key, trial.long())).await;
    assert!(after.grant.token > before.grant.token, "{after:?} after {before:?}");
}

/// Waits out a quarantine, which may last as long as the longest lease.
async fn granted_at_last(trial: &Trial, request: &AcquireRequest) -> Lease {
    let deadline = trial.now() + trial.long().get() * 2;
    let outcome =
        trial.finish_within(trial.long().get() * 5 / 2, [trial.backend.acquire(request, deadline)]);
    match outcome.await.pop() {
        Some(Ok(Acquire::Granted(grant))) => trial.granted(request, &TryAcquire::Granted(grant)),
        other => panic!("a free key is not granted after a restart: {other:?}"),
    }
}
