//! Liveness (G7) and results (G8) of `acquire`, whether the backend queues or polls.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures::{
    StreamExt as _,
    future::{Either, select},
    poll,
    stream::FuturesUnordered,
};
use leasehold::{Capability, ContentionReason, ErrorKind, Release};

use crate::suite::trial::Trial;

pub(crate) async fn g7_a_wait_ends_when_the_key_is_released(trial: &Trial) {
    let holder = trial.expect_lock(&trial.key("a")).await;
    let request = trial.request(&holder.key, trial.long_ttl());
    let waiting = trial.spawn_acquire(&request);
    trial.settle().await;
    assert!(!waiting.is_finished(), "a wait ended while another lease was live");

    assert_eq!(trial.release(&holder).await, Release::Released);
    let next = trial.expect_wait_granted(waiting, &request).await;
    assert!(next.grant.token > holder.grant.token);
    trial.assert_taken(&holder.key).await;
}

pub(crate) async fn g7_a_wait_ends_when_the_lease_runs_out(trial: &Trial) {
    let key = trial.key("a");
    let crashed = trial.expect_granted(&trial.request(&key, trial.short_ttl())).await;
    let request = trial.request(&key, trial.long_ttl());
    let waiting = trial.spawn_acquire(&request);
    trial.settle().await;

    trial.wait_out(trial.short_ttl().get()).await;
    let next = trial.expect_wait_granted(waiting, &request).await;
    assert!(next.grant.token > crashed.grant.token);
}

pub(crate) async fn g7_a_free_key_is_granted_without_waiting(trial: &Trial) {
    let request = trial.request(&trial.key("a"), trial.long_ttl());
    let waiting = trial.spawn_acquire(&request);
    let lease = trial.expect_wait_granted(waiting, &request).await;
    trial.assert_taken(&lease.key).await;
}

pub(crate) async fn g7_a_free_key_is_granted_though_the_deadline_has_passed(trial: &Trial) {
    trial.wait_out(trial.short_ttl().get()).await;

    for deadline in [leasehold::Timestamp::ORIGIN, trial.now()] {
        let request = trial.request(&trial.key(&deadline.to_string()), trial.long_ttl());
        let waiting = trial.spawn_acquire_until(&request, deadline);
        trial.expect_wait_granted(waiting, &request).await;
    }
}

pub(crate) async fn g8_a_held_key_with_a_passed_deadline_is_timed_out(trial: &Trial) {
    let holder = trial.expect_lock(&trial.key("a")).await;
    for deadline in [leasehold::Timestamp::ORIGIN, trial.now()] {
        let request = trial.request(&holder.key, trial.long_ttl());
        let waiting = trial.spawn_acquire_until(&request, deadline);
        assert_eq!(trial.expect_wait_timed_out(waiting).await.reason, ContentionReason::Lease);
    }

    assert_eq!(trial.inspect(&holder.key).await.waiters, []);
}

pub(crate) async fn g8_a_wait_ends_at_its_deadline(trial: &Trial) {
    let holder = trial.expect_lock(&trial.key("a")).await;
    let request = trial.request(&holder.key, trial.long_ttl());
    let deadline = trial.now() + trial.short_ttl().get();
    let waiting = trial.spawn_acquire_until(&request, deadline);

    trial.settle().await;
    assert!(!waiting.is_finished() || trial.now() >= deadline, "timed out too soon");

    trial.wait_out(trial.short_ttl().get()).await;
    let held = trial.expect_wait_timed_out(waiting).await;
    assert_eq!(held.reason, ContentionReason::Lease);
    assert!(trial.now() >= deadline, "timed out too soon");
}

/// A waiter whose task is polled late receives its grant late. The lease's validity must still
/// count from the actual grant.
pub(crate) async fn g3_a_waiter_that_hears_late_believes_no_longer(trial: &Trial) {
    let holder = trial.expect_lock(&trial.key("a")).await;
    let request = trial.request(&holder.key, trial.long_ttl());

    let backend = Arc::clone(&trial.backend);
    let owned_request = request.clone();
    let deadline = trial.far_deadline();
    let mut waiting = Box::pin(async move { backend.acquire(&owned_request, deadline).await });
    assert!(poll!(&mut waiting).is_pending(), "a wait ended while another lease was live");

    // One poll need not take the request to the server.
    if trial.has(Capability::Queue) {
        // This polls the waiter only when it is woken, so that a virtual clock can settle.
        let mut waiting = FuturesUnordered::from_iter([&mut waiting]);
        let queued = pin!(trial.expect_waiters(&holder.key, 1));
        if let Either::Left((outcome, _)) = select(waiting.select_next_some(), queued).await {
            panic!("a wait for a held key ended: {outcome:?}");
        }
    }

    // The delay exceeds the 1% of the TTL that the last assertion tolerates. With the usual TTL in
    // real time, it is still shorter than an offer.
    assert_eq!(trial.release(&holder).await, Release::Released);
    trial.wait_out(trial.short_ttl().get().max(request.ttl().get() / 70)).await;

    let lease = trial.expect_wait_granted(trial.spawn(waiting), &request).await;
    trial.assert_validity_within_lease(&lease).await;
}

pub(crate) async fn g5_a_timed_out_wait_leaves_nothing(trial: &Trial) {
    let holder = trial.expect_lock(&trial.key("a")).await;
    let request = trial.request(&holder.key, trial.long_ttl());
    let waiting = trial.spawn_acquire_until(&request, trial.now() + trial.short_ttl().get());
    trial.wait_out(trial.short_ttl().get()).await;
    trial.expect_wait_timed_out(waiting).await;

    assert_eq!(trial.inspect(&holder.key).await.waiters, []);
    assert_eq!(trial.release(&holder).await, Release::Released);

    // Leave time for any background work on the timed-out request.
    trial.wait_out(trial.short_ttl().get()).await;
    trial.assert_free(&holder.key).await;
    assert_eq!(trial.release_id(&holder.key, request.id()).await, Release::NotHeld);
}

/// A timeout releases the id, with or without a queue. A delayed duplicate of one of its attempts
/// must therefore not take the key.
pub(crate) async fn g5_an_id_whose_wait_timed_out_is_not_granted_later(trial: &Trial) {
    let holder = trial.expect_lock(&trial.key("a")).await;
    let request = trial.request(&holder.key, trial.long_ttl());
    let waiting = trial.spawn_acquire_until(&request, trial.now() + trial.short_ttl().get());
    trial.sleep(trial.short_ttl().get()).await;
    trial.expect_wait_timed_out(waiting).await;

    assert_eq!(trial.release(&holder).await, Release::Released);
    trial.expect_error(&request, ErrorKind::IdReused).await;
    trial.assert_free(&holder.key).await;
}

pub(crate) async fn g8_a_wait_refuses_what_a_try_refuses(trial: &Trial) {
    let key = trial.key("a");
    trial.expect_granted(&trial.shared_request(&key, 3, 3)).await;

    let waiting = trial.spawn_acquire(&trial.shared_request(&key, 4, 1));
    match trial.expect_finished(waiting).await {
        Err(error) => assert_eq!(error.kind(), ErrorKind::LimitMismatch),
        Ok(outcome) => panic!("expected `LimitMismatch` for a second limit, got {outcome:?}"),
    }
    assert_eq!(trial.inspect(&key).await.waiters, []);
}

/// A wake-up can be lost if the release falls between the waiter's check and its sleep. This case
/// varies the timing over many handoffs, none of which may hang.
pub(crate) async fn g7_no_handoff_is_lost(trial: &Trial) {
    let key = trial.key("a");
    let mut holder = trial.expect_lock(&key).await;
    for yields in 0..24 {
        let request = trial.request(&key, trial.long_ttl());
        let waiting = trial.spawn_acquire(&request);
        for _ in 0..yields {
            tokio::task::yield_now().await;
        }

        assert_eq!(trial.release(&holder).await, Release::Released);
        holder = trial.expect_wait_granted(waiting, &request).await;
    }
}

/// Every client gets its turn, and no two hold the key at once.
pub(crate) async fn g1_clients_that_wait_are_inside_one_at_a_time(trial: &Trial) {
    let key = trial.key("a");
    let inside = AtomicBool::new(false);

    let clients = (0..6).map(|_| async {
        for _ in 0..3 {
            let request = trial.request(&key, trial.long_ttl());
            let lease = trial.expect_acquired(&request).await;
            assert!(!inside.swap(true, Ordering::SeqCst), "two clients inside");
            tokio::task::yield_now().await;
            inside.store(false, Ordering::SeqCst);
            assert_eq!(trial.release(&lease).await, Release::Released);
        }
    });

    trial.run_clients(clients).await;
    trial.assert_free(&key).await;
}
