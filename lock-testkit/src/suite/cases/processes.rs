//! Promises between processes. A case does not apply if the fixture has no second client.

use std::{thread, time::Duration};

use futures::future::join;
use leasehold::{
    Capability, ErrorKind, Extension, FencingToken, LockBackend, Release,
    backend::{AcquireRequest, Raise, Resume, ResumeRequest, TryAcquire},
};

use crate::suite::trial::{Lease, Trial, UNDER_WAY, expect_ok, holding, ttl};

/// Requests of one client may be served one after the other anyway. Those of two truly race.
pub(crate) async fn g1_of_two_clients_that_try_at_once_at_most_one_is_granted(trial: &Trial) {
    if !trial.has_two_clients() {
        return;
    }
    for round in 0..50 {
        let key = trial.key(&round.to_string());
        let [one, other] = [(); 2].map(|()| trial.request(&key, trial.long()));
        let outcomes = join(trial.try_acquire(&one), trial.try_acquire(&other)).await;
        let both = matches!(outcomes, (TryAcquire::Granted(_), TryAcquire::Granted(_)));
        assert!(!both, "two clients hold {key}: {outcomes:?}");
    }
}

/// A waiter that learns of its turn only by a rare look passes every other case. A busy machine
/// delays some handoffs, so a few prompt ones in a row are enough.
pub(crate) async fn g7_a_release_wakes_the_waiter_of_another_client(trial: &Trial) {
    const IN_A_ROW: usize = 4;
    if !trial.has_two_clients() {
        return;
    }
    let mut holder = trial.hold(&trial.key("a")).await;
    let (mut took, mut prompt) = (Vec::new(), 0);
    while prompt < IN_A_ROW {
        assert!(took.len() < 30, "a waiter of another client is not woken: it waited {took:?}");
        let request = trial.request(&holder.key, trial.long());
        let waiting = trial.queue(&request, 1).await;
        let asked = trial.now();
        assert_eq!(trial.release(&holder).await, Release::Released);
        let released = trial.now();
        holder = trial.soon_granted(waiting, &request).await;
        let waited = trial.now().since(released);
        let in_time = waited <= trial.wake_up() + released.since(asked) * 4;
        prompt = if in_time { prompt + 1 } else { 0 };
        took.push(waited);
    }
}

/// A process that died neither leaves the queue, nor renews its place, nor takes its turn.
pub(crate) async fn g7_a_dead_waiter_does_not_block_the_queue(trial: &Trial) {
    let Some(mut process) = trial.second_process().await else { return };
    let (holder, long) = (trial.hold(&trial.key("a")).await, trial.long().get());
    process.wait(trial.request(&holder.key, trial.short()), long * 2);
    let end = trial.now() + long / 2;
    while trial.inspect(&holder.key).await.waiters.is_empty() {
        assert!(trial.now() < end, "the waiter is not shown");
        if trial.time_is_free() {
            // Such a clock does not wait for the thread of the process.
            thread::park_timeout(Duration::from_millis(2));
        }
        trial.step().await;
    }
    process.freeze();
    let live = trial.request(&holder.key, trial.long());
    let waiting = trial.wait(&live);
    trial.breathe().await;
    assert_eq!(trial.release(&holder).await, Release::Released);
    trial.pass_exactly(long / 2).await;
    trial.soon_granted(waiting, &live).await;
}

/// A process that ends takes neither the leases nor the waiters of another one with it.
pub(crate) async fn g4_a_client_that_signs_off_touches_nobody(trial: &Trial) {
    let Some(leaving) = trial.take_second_client() else { return };
    let used = trial.request(&trial.key("used"), trial.long());
    let before = take(trial, &*leaving, &used).await;
    assert_eq!(expect_ok(leaving.release(&before.key, before.id).await), Release::Released);
    let holder = trial.hold(&trial.key("a")).await;
    let request = trial.request(&holder.key, trial.long());
    let waiting = trial.wait(&request);
    trial.breathe().await;
    leaving.sign_off().await;
    trial.is_taken(&holder.key).await;
    assert_eq!(trial.release(&holder).await, Release::Released);
    trial.soon_granted(waiting, &request).await;
    let after = trial.is_free(&before.key).await;
    assert!(after.grant.token > before.grant.token, "{after:?} after {before:?}");
}

/// Others rely on what a process has left behind. And when one of its lockers is shut down, another
/// may still hold a lease.
pub(crate) async fn g1_what_a_client_was_promised_outlasts_its_sign_off(trial: &Trial) {
    let Some(leaving) = trial.take_second_client() else { return };
    let began = trial.now();
    let request = |name| trial.request(&trial.key(name), trial.long());
    let mut kept = vec![take(trial, &*leaving, &request("held")).await];
    if trial.has(Capability::MinHold) {
        let permit =
            trial.has(Capability::Shared).then(|| trial.shared(&trial.key("permit"), 1, 1));
        for request in permit.into_iter().chain([request("hold")]) {
            let lease = take(trial, &*leaving, &holding(request, trial.long().get())).await;
            assert_eq!(expect_ok(leaving.release(&lease.key, lease.id).await), Release::Released);
            kept.push(lease);
        }
    }
    let mut detached = None;
    if let Some(handover) = leaving.handover() {
        let lease = take(trial, &*leaving, &request("detached")).await;
        let outcome = handover.detach(&lease.key, lease.id, trial.long()).await;
        assert_eq!(expect_ok(outcome), Extension::Extended);
        detached = Some(lease);
    }
    let [released, given_up] = ["released", "given up"].map(request);
    let mut token = take(trial, &*leaving, &released).await.grant.token;
    if let Some(voter) = leaving.voter() {
        token = FencingToken::new(token.get() + 1_000_000).unwrap_or(token);
        assert_eq!(
            expect_ok(voter.raise(released.key(), released.id(), token).await),
            Raise::Raised
        );
    }
    let ids_ended = trial.now();
    for late in [&released, &given_up] {
        expect_ok(leaving.release(late.key(), late.id()).await);
    }

    leaving.sign_off().await;
    trial.breathe().await;

    let after = trial.is_free(released.key()).await;
    assert!(after.grant.token > token, "{after:?} after the token {token}");
    for late in [&released, &given_up] {
        let answer = trial.backend.try_acquire(late).await;
        let is_refused = answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::IdReused);
        assert!(is_refused || trial.too_late(ids_ended, ttl(UNDER_WAY)), "{late:?}: {answer:?}");
    }
    for lease in kept.iter().chain(&detached) {
        let shown = trial.inspect(&lease.key).await.leases;
        let left = shown.first().map_or(Duration::ZERO, |it| it.remaining);
        let lasts = trial.now().since(began) + left;
        assert!(lasts > trial.long().get() * 9 / 10, "after the sign-off, {lease:?} is {shown:?}");
        trial.is_taken(&lease.key).await;
    }
    if let Some((lease, handover)) = detached.zip(trial.backend.handover()) {
        let resume = expect_ok(ResumeRequest::new(lease.id, request("detached")));
        assert_ne!(expect_ok(handover.resume(&resume).await), Resume::Lost, "{lease:?}");
    }
}

async fn take(trial: &Trial, client: &dyn LockBackend, request: &AcquireRequest) -> Lease {
    trial.granted(request, &expect_ok(client.try_acquire(request).await))
}
