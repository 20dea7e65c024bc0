//! The largest durations and sizes, in each call that takes one.

use std::time::Duration;

use leasehold::{
    Capability, Downgrade, ErrorKind, Holder, LockKey, Mode, Release, Timestamp,
    backend::{AcquireRequest, ExtendRequest, ResumeRequest},
};

use crate::{
    call::Request,
    suite::trial::{Lease, Trial, expect_ok, holding, in_mode, ttl},
};

/// Checks that these keys stay taken for the longest ttl from `asked` on.
async fn last_longest(trial: &Trial, keys: &[LockKey], asked: Timestamp) {
    let least = trial.longest().get() - trial.long().get() / 10;
    for key in keys {
        let shown = trial.inspect(key).await.leases;
        let left = shown.first().map_or(Duration::ZERO, |lease| lease.remaining);
        assert!(left + trial.now().since(asked) >= least, "too short on {key}: {shown:?}");
    }
    if trial.leap((asked + least).since(trial.now())).await {
        for key in keys {
            trial.is_taken(key).await;
        }
    }
}

/// Is granted this request after a wait behind another lease.
async fn after_a_wait(trial: &Trial, request: &AcquireRequest) -> Lease {
    let holder = trial.hold(request.key()).await;
    let waiting = trial.wait(request);
    trial.breathe().await;
    if trial.has(Capability::Queue) {
        let shown = trial.queued(request.key(), 1).await.waiters.remove(0);
        let asked = (request.holder(), request.mode(), request.permits());
        assert_eq!((&shown.holder, shown.mode, shown.permits), asked);
    }
    assert_eq!(trial.release(&holder).await, Release::Released);
    trial.soon_granted(waiting, request).await
}

pub(crate) async fn g3_every_kind_of_grant_can_have_the_longest_ttl(trial: &Trial) {
    let asked = trial.now();
    let request = |name| trial.request(&trial.key(name), trial.longest());
    let mut keys = vec![after_a_wait(trial, &request("waiter")).await.key];
    if trial.has(Capability::Shared) {
        keys.push(trial.grant(&in_mode(request("reader"), Mode::READ, 1)).await.key);
    }
    if trial.has(Capability::SeveralKeys) {
        let both = ["one of two", "two of two"].map(|name| trial.key(name));
        trial.grant(&trial.request_all(&both, trial.longest())).await;
        keys.extend(both);
    }
    if trial.has(Capability::Downgrade) {
        let writer = trial.grant(&request("downgraded")).await;
        assert_eq!(trial.downgrade(&writer).await, Downgrade::Downgraded);
        keys.push(writer.key);
    }
    last_longest(trial, &keys, asked).await;
}

pub(crate) async fn g3_every_kind_of_renewal_can_have_the_longest_ttl(trial: &Trial) {
    let asked = trial.now();
    let longest = trial.longest();
    let request = |name| trial.request(&trial.key(name), ttl(trial.long().get() / 2));
    let lease =
        |of: &AcquireRequest| ExtendRequest { key: of.key().clone(), id: of.id(), ttl: longest };
    let first = request("repeated");
    let again = AcquireRequest::new(first.key().clone(), first.id(), longest);
    let mut renewals =
        vec![(Request::TryAcquire(again.with_holder(first.holder().clone())), first)];
    if trial.has(Capability::Shared) {
        let first = in_mode(request("reader"), Mode::READ, 1);
        renewals.push((Request::Extend(lease(&first)), first));
    }
    if trial.has(Capability::Batch) {
        let first = request("batch");
        let leases = vec![lease(&first)];
        renewals.push((Request::ExtendMany { leases, deadline: Timestamp::MAX }, first));
    }
    if trial.backend.handover().is_some() {
        let [detached, given] = ["detached", "resumed"].map(request);
        let resume = expect_ok(ResumeRequest::new(given.id(), trial.request(given.key(), longest)));
        renewals.push((Request::Detach(lease(&detached)), detached));
        renewals.push((Request::Resume(resume), given));
    }
    let mut keys = Vec::new();
    for (renewal, first) in renewals {
        keys.push(trial.grant(&first).await.key);
        expect_ok(renewal.send_to(&*trial.backend).await);
    }
    last_longest(trial, &keys, asked).await;
}

pub(crate) async fn g1_the_longest_minimum_hold_keeps_the_key(trial: &Trial) {
    let asked = trial.now();
    let request =
        |name| holding(trial.request(&trial.key(name), trial.long()), trial.longest().get());
    let leases =
        [trial.grant(&request("try")).await, after_a_wait(trial, &request("waiter")).await];
    for lease in &leases {
        assert_eq!(trial.release(lease).await, Release::Released);
    }
    last_longest(trial, &leases.map(|lease| lease.key), asked).await;
}

/// In 32 bits of micro- or milliseconds, these waits would be over at once.
pub(crate) async fn g7_a_wait_with_a_distant_deadline_goes_on(trial: &Trial) {
    for wait in [Duration::from_micros(1 << 32), Duration::from_millis(1 << 32)] {
        let holder =
            trial.grant(&trial.request(&trial.key(&format!("{wait:?}")), trial.longest())).await;
        let request = trial.request(&holder.key, trial.long());
        let waiting = trial.wait_until(&request, trial.now() + wait + trial.short().get() / 2);
        trial.breathe().await;
        trial.pass(trial.short().get()).await;
        trial.leap(wait.min(trial.longest().get()) / 2).await;
        assert!(!waiting.is_finished(), "a wait of {wait:?} has ended: {:?}", waiting.await);
        assert_eq!(trial.release(&holder).await, Release::Released);
        trial.soon_granted(waiting, &request).await;
    }
}

pub(crate) async fn g8_the_longest_holder_is_shown_whole(trial: &Trial) {
    let holder = Holder::new("é".repeat(Holder::MAX_LEN / 2));
    let holder = holder.and_then(|it| it.with_host("h".repeat(Holder::MAX_LEN)));
    let holder = expect_ok(holder).with_pid(u32::MAX);
    let request = |name| trial.request(&trial.key(name), trial.long()).with_holder(holder.clone());
    for lease in [trial.grant(&request("try")).await, after_a_wait(trial, &request("waiter")).await]
    {
        assert_eq!(trial.inspect(&lease.key).await.leases[0].holder, holder);
    }
}

/// A backend that puts a prefix before its keys may refuse these, but must not cut them off.
pub(crate) async fn g1_the_longest_keys_differ_or_are_refused(trial: &Trial) {
    let filler = "x".repeat(LockKey::MAX_LEN - trial.key_text("a").len());
    for last in ["a", "b"] {
        let request = trial.request(&trial.key(&format!("{filler}{last}")), trial.long());
        match trial.backend.try_acquire(&request).await {
            Err(error) => assert!(!error.is_retryable(), "the longest key: {error}"),
            Ok(outcome) => drop(trial.is_taken(&trial.granted(&request, &outcome).key).await),
        }
    }
}

pub(crate) async fn g1_the_most_permits_can_be_waited_for_and_given_back(trial: &Trial) {
    const MOST: u32 = u32::MAX;
    let key = trial.key("a");
    let all = after_a_wait(trial, &trial.shared(&key, MOST, MOST)).await;
    trial.held(&trial.shared(&key, MOST, 1)).await;
    trial.summary_agrees(&key).await;
    let Some(downgrader) = trial.backend.downgrader() else { return };
    match downgrader.keep_permits(&key, all.id, MOST - 1).await {
        Err(error) if error.kind() == ErrorKind::Unsupported => return,
        kept => assert_eq!(expect_ok(kept), Downgrade::Downgraded),
    }
    trial.held(&trial.shared(&key, MOST, 2)).await;
    trial.grant(&trial.shared(&key, MOST, 1)).await;
}
