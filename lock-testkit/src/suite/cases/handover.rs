//! Handover of a lease to another holder, by `detach` and `resume`.
//!
//! Handover has no capability flag. These cases do not apply if `handover()` returns `None`.

use futures::future::join_all;
use leasehold::{
    Capability, Effect, ErrorKind, Extension, Release, Result, Ttl,
    backend::{AcquireRequest, HandoverBackend, Resume, ResumeRequest},
};

use crate::suite::trial::{Lease, Trial, expect_ok, with_min_hold};

/// The handover calls of a trial's backend.
struct Handover<'a> {
    trial: &'a Trial,
    backend: &'a dyn HandoverBackend,
}

impl<'a> Handover<'a> {
    /// Marks the case as not applicable, and returns `None`, if the backend has no handover.
    fn require(trial: &'a Trial) -> Option<Self> {
        Some(Self {
            trial,
            backend: trial.require("a backend with handover", trial.backend.handover())?,
        })
    }

    async fn detach(&self, lease: &Lease, ttl: Ttl) -> Extension {
        expect_ok(self.backend.detach(&lease.key, lease.id, ttl).await)
    }

    /// Acquires a lease with the long TTL, and detaches it.
    async fn expect_detached(&self) -> Lease {
        let lease = self.trial.expect_lock(&self.trial.key("a")).await;
        assert_eq!(self.detach(&lease, self.trial.long_ttl()).await, Extension::Extended);
        lease
    }

    /// Builds the request of a new holder that wants to resume `from`.
    fn receiver(&self, from: &Lease) -> AcquireRequest {
        self.trial.request(&from.key, self.trial.long_ttl())
    }

    async fn resume(&self, from: &Lease, to: &AcquireRequest) -> Result<Resume> {
        self.backend.resume(&expect_ok(ResumeRequest::new(from.id, to.clone()))).await
    }

    async fn expect_resumed(&self, from: &Lease, to: &AcquireRequest) -> Lease {
        match expect_ok(self.resume(from, to).await) {
            Resume::Granted(grant) => Lease { key: from.key.clone(), id: to.id(), grant },
            Resume::Lost => panic!("expected {from:?} to be resumed"),
        }
    }

    async fn assert_not_resumable(&self, from: &Lease) {
        let response = expect_ok(self.resume(from, &self.receiver(from)).await);
        assert_eq!(response, Resume::Lost, "{from:?}");
    }
}

pub(crate) async fn g2_a_resumed_lease_has_a_greater_token_and_its_new_holder(trial: &Trial) {
    let Some(handover) = Handover::require(trial) else { return };
    let original = handover.expect_detached().await;
    trial.assert_taken(&original.key).await;

    let receiver = handover.receiver(&original);
    let resumed = handover.expect_resumed(&original, &receiver).await;
    assert!(resumed.grant.token > original.grant.token, "{resumed:?} after {original:?}");

    let leases = trial.inspect(&original.key).await.leases;
    let leases: Vec<_> = leases.iter().map(|lease| (lease.token, &lease.holder)).collect();
    assert_eq!(leases, [(resumed.grant.token, receiver.holder())]);
    trial.assert_validity_within_lease(&resumed).await;
    trial.assert_taken(&original.key).await;

    assert_eq!(trial.release(&resumed).await, Release::Released);
    assert!(trial.assert_free(&original.key).await.grant.token > resumed.grant.token);
}

pub(crate) async fn g4_a_resumed_lease_is_revoked_only_by_its_new_token(trial: &Trial) {
    let Some(handover) = Handover::require(trial) else { return };
    let original = handover.expect_detached().await;
    let resumed = handover.expect_resumed(&original, &handover.receiver(&original)).await;

    assert_eq!(trial.revoke_lease(&original).await, 0);
    assert_eq!(handover.detach(&resumed, trial.long_ttl()).await, Extension::Extended);

    assert_eq!(trial.revoke_lease(&resumed).await, 1);
    handover.assert_not_resumable(&resumed).await;
    assert!(trial.assert_free(&original.key).await.grant.token > resumed.grant.token);
}

pub(crate) async fn g1_of_many_who_resume_a_lease_one_gets_it(trial: &Trial) {
    let Some(handover) = Handover::require(trial) else { return };
    let original = handover.expect_detached().await;

    let receivers: Vec<_> = (0..8).map(|_| handover.receiver(&original)).collect();
    let responses = join_all(receivers.iter().map(|to| handover.resume(&original, to))).await;
    let granted = responses.into_iter().map(expect_ok).filter(|response| *response != Resume::Lost);
    assert_eq!(granted.count(), 1);

    handover.assert_not_resumable(&original).await;
}

pub(crate) async fn g4_who_handed_a_lease_over_can_not_touch_it(trial: &Trial) {
    let Some(handover) = Handover::require(trial) else { return };
    let original_request = trial.request(&trial.key("a"), trial.long_ttl());
    let original = trial.expect_granted(&original_request).await;
    let resumed = handover.expect_resumed(&original, &handover.receiver(&original)).await;

    assert_eq!(trial.extend(&original, trial.long_ttl()).await, Extension::Lost);
    assert_eq!(handover.detach(&original, trial.long_ttl()).await, Extension::Lost);
    assert_eq!(trial.release(&resumed).await, Release::Released);

    // A delayed duplicate of the original acquire must not take the key.
    trial.expect_error(&original_request, ErrorKind::IdReused).await;

    let original = handover.expect_detached().await;
    let resumed = handover.expect_resumed(&original, &handover.receiver(&original)).await;
    assert_eq!(trial.release(&original).await, Release::NotHeld);
    assert_eq!(trial.extend(&resumed, trial.long_ttl()).await, Extension::Extended);
}

pub(crate) async fn g8_a_repeated_resume_gets_the_same_token(trial: &Trial) {
    let Some(handover) = Handover::require(trial) else { return };
    let original = handover.expect_detached().await;
    let receiver = handover.receiver(&original);
    let first = handover.expect_resumed(&original, &receiver).await;

    trial.wait_out(trial.short_ttl().get()).await;
    let again = handover.expect_resumed(&original, &receiver).await;
    assert_eq!(again.grant.token, first.grant.token);
    trial.assert_validity_within_lease(&again).await;
}

pub(crate) async fn g5_an_id_that_was_given_up_resumes_nothing(trial: &Trial) {
    let Some(handover) = Handover::require(trial) else { return };
    let original = handover.expect_detached().await;
    let released_early = handover.receiver(&original);
    let receiver = handover.receiver(&original);
    let assert_id_reused = async |to| {
        let response = handover.resume(&original, to).await;
        let response = response.map_err(|error| (error.kind(), error.effect()));
        assert_eq!(response, Err((ErrorKind::IdReused, Effect::None)));
    };

    assert_eq!(trial.release_id(&original.key, released_early.id()).await, Release::NotHeld);
    assert_id_reused(&released_early).await;

    let resumed = handover.expect_resumed(&original, &receiver).await;
    assert_eq!(trial.release(&resumed).await, Release::Released);
    assert_id_reused(&receiver).await;
    trial.assert_free(&original.key).await;
}

pub(crate) async fn g3_only_a_live_exclusive_lease_can_be_resumed(trial: &Trial) {
    let Some(handover) = Handover::require(trial) else { return };
    let held = trial.expect_lock(&trial.key("held")).await;
    handover.assert_not_resumable(&Lease { id: trial.new_id(), ..held.clone() }).await;
    handover.assert_not_resumable(&Lease { key: trial.key("unused"), ..held.clone() }).await;
    trial.assert_free(&trial.key("unused")).await;
    assert_eq!(trial.release(&held).await, Release::Released);
    handover.assert_not_resumable(&held).await;

    let expired = trial.expect_granted(&trial.request(&trial.key("over"), trial.short_ttl())).await;
    trial.wait_out(trial.short_ttl().get()).await;
    assert_eq!(handover.detach(&expired, trial.long_ttl()).await, Extension::Lost);
    handover.assert_not_resumable(&expired).await;
    trial.assert_free(&expired.key).await;

    if trial.has(Capability::Shared) {
        let reader = trial.expect_granted(&trial.read_request(&trial.key("read"))).await;
        handover.assert_not_resumable(&reader).await;
    }

    if trial.has(Capability::MinHold) {
        let request = trial.request(&trial.key("hold"), trial.long_ttl());
        let released = trial.expect_granted(&with_min_hold(request, trial.long_ttl().get())).await;
        assert_eq!(trial.release(&released).await, Release::Released);
        handover.assert_not_resumable(&released).await;
    }
}

pub(crate) async fn g3_a_detached_lease_lasts_for_the_ttl_asked(trial: &Trial) {
    let Some(handover) = Handover::require(trial) else { return };
    for ttl in trial.growing_ttls() {
        let key = trial.key(&ttl.to_string());
        let since = trial.now();
        let original = trial.expect_granted(&trial.request(&key, ttl)).await;
        let detached = handover.detach(&original, trial.long_ttl()).await;
        if trial.may_have_expired(since, ttl) {
            continue;
        }

        assert_eq!(detached, Extension::Extended);
        trial.wait_out(ttl.get()).await;
        handover.expect_resumed(&original, &handover.receiver(&original)).await;
        return;
    }
}

/// The resumed lease expires sooner than the original would have, and the waiter must notice.
pub(crate) async fn g7_a_waiter_is_granted_when_a_resumed_lease_runs_out(trial: &Trial) {
    let Some(handover) = Handover::require(trial) else { return };
    let original = handover.expect_detached().await;
    let waiter = trial.request(&original.key, trial.long_ttl());
    let waiting = trial.spawn_acquire(&waiter);
    trial.settle().await;

    let resumed =
        handover.expect_resumed(&original, &trial.request(&original.key, trial.short_ttl())).await;
    trial.wait_out(trial.short_ttl().get()).await;
    assert!(trial.expect_wait_granted(waiting, &waiter).await.grant.token > resumed.grant.token);
}

pub(crate) async fn g6_waiters_keep_their_places_while_a_lease_is_handed_over(trial: &Trial) {
    let Some(handover) = Handover::require(trial) else { return };
    let original = handover.expect_detached().await;
    let [first, second] = [(); 2].map(|()| trial.request(&original.key, trial.long_ttl()));
    let first_wait = trial.expect_queued(&first, 1).await;
    let second_wait = trial.expect_queued(&second, 2).await;

    let resumed = handover.expect_resumed(&original, &handover.receiver(&original)).await;
    let waiters = trial.inspect(&original.key).await.waiters;
    let waiters: Vec<_> = waiters.iter().map(|waiter| &waiter.holder).collect();
    assert_eq!(waiters, [first.holder(), second.holder()]);

    assert_eq!(trial.release(&resumed).await, Release::Released);
    let next = trial.expect_wait_granted(first_wait, &first).await;
    assert_eq!(trial.release(&next).await, Release::Released);
    trial.expect_wait_granted(second_wait, &second).await;
}

pub(crate) async fn g1_a_resumed_lease_has_the_minimum_hold_asked(trial: &Trial) {
    let Some(handover) = Handover::require(trial) else { return };
    let original = handover.expect_detached().await;
    let receiver = with_min_hold(handover.receiver(&original), trial.long_ttl().get());
    let resumed = handover.expect_resumed(&original, &receiver).await;

    assert_eq!(trial.release(&resumed).await, Release::Released);
    trial.assert_taken(&original.key).await;
}
