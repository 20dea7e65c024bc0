//! Tests the renewal of leases, and the timely detection of their loss.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    task::{Context, Wake, Waker},
};

use futures::FutureExt as _;
use leasehold::{Config, Downgrade, Effect, Extension, Guard, Locker, Loss, Timestamp};
use leasehold_memory::MemoryBackend;

use crate::support::{self, Faults, FaultyBackend, assert_free, manual_locker, ms, secs, spawn};

#[tokio::test]
async fn keep_alive_renews_until_the_guard_is_dropped() {
    let (locker, _, clock) = manual_locker();
    let guard = locker.lock("k").ttl(secs(5)).keep_alive().await.unwrap();

    clock.advance(secs(600)).await;
    assert!(guard.is_valid());
    assert!(locker.is_locked("k").await.unwrap());

    drop(guard);
    clock.settle().await;
    assert_free(&locker, "k").await;

    clock.advance(secs(60)).await;
    assert_free(&locker, "k").await;
}

#[tokio::test]
async fn expiring_and_lost_fire_on_time_without_keep_alive() {
    let (locker, _, clock) = manual_locker();
    let guard = locker.lock("k").ttl(secs(10)).await.unwrap();
    let valid_until = guard.valid_until();
    assert_eq!(valid_until, locker.runtime().now() + ms(9_898), "the TTL minus 1% and 2 ms");

    let completion_time = |event: &'static str, future: futures::future::BoxFuture<'static, ()>| {
        let runtime = locker.runtime().clone();
        spawn(async move {
            future.await;
            (event, runtime.now())
        })
    };
    let lost = guard.lost();
    let token = guard.lost_token();
    let expiring = completion_time("expiring", Box::pin(guard.expiring()));
    let lost =
        completion_time("lost", Box::pin(async move { assert_eq!(lost.await, Loss::Expired) }));
    let cancelled = completion_time("cancelled", Box::pin(async move { token.cancelled().await }));

    clock.advance(secs(60)).await;
    assert_eq!(expiring.await.unwrap().1, valid_until.before(ms(2_500)));
    assert_eq!(lost.await.unwrap().1, valid_until);
    assert_eq!(cancelled.await.unwrap().1, valid_until);
    assert_eq!(guard.loss(), Some(Loss::Expired));
}

#[tokio::test]
async fn lost_fires_on_time_if_the_server_is_unresponsive() {
    let (locker, faults, clock) = manual_locker();
    let guard = locker.lock("k").ttl(secs(6)).keep_alive().await.unwrap();
    clock.advance(secs(3)).await;
    let renewed_until = guard.valid_until();

    faults.drop_requests(true);
    let lost = guard.lost();
    let runtime = locker.runtime().clone();
    let notified = spawn(async move { (lost.await, runtime.now()) });
    clock.advance(secs(30)).await;
    let (loss, at) = notified.await.unwrap();
    assert_eq!((loss, at), (Loss::Expired, renewed_until));
}

#[tokio::test]
async fn is_valid_reads_the_clock_without_waiting_for_a_timer() {
    let (locker, _, clock) = manual_locker();
    let guard = locker.lock("k").ttl(secs(10)).await.unwrap();
    let valid_until = guard.valid_until();

    clock.jump_to(valid_until.before(std::time::Duration::from_nanos(1)));
    assert!(guard.is_valid());

    clock.jump_to(valid_until);
    assert!(!guard.is_valid(), "no task has run since the clock moved");
    assert_eq!(guard.loss(), Some(Loss::Expired));
}

#[tokio::test]
async fn with_does_not_resume_the_body_after_a_pause_past_expiry() {
    let (locker, _, clock) = manual_locker();
    let resumed = AtomicBool::new(false);
    let with = locker.lock("k").ttl(secs(5)).with(async |_| {
        tokio::task::yield_now().await;
        resumed.store(true, Ordering::SeqCst);
    });
    let mut with = std::pin::pin!(with);
    assert!(support::poll_until_stalled(with.as_mut()).is_none());

    // The process is paused for longer than the TTL, and no timer has fired yet.
    clock.jump_to(locker.runtime().now() + secs(60));
    assert!(support::poll_without_yielding(with).unwrap_err().is_lease_lost());
    assert!(!resumed.load(Ordering::SeqCst));
}

#[tokio::test]
async fn with_cancels_the_body_at_local_expiry() {
    let (locker, faults, clock) = manual_locker();
    let completed = Arc::new(AtomicBool::new(false));
    let worker = locker.clone();
    let task_completed = Arc::clone(&completed);
    let with = spawn(async move {
        let runtime = worker.runtime().clone();
        let stopped = worker.lock("k").ttl(secs(5)).keep_alive().with(async |_| {
            runtime.sleep(secs(100)).await;
            task_completed.store(true, Ordering::SeqCst);
        });
        (stopped.await, worker.runtime().now())
    });
    clock.settle().await;

    faults.drop_requests(true);
    clock.advance(secs(200)).await;
    let (stopped, at) = with.await.unwrap();
    let error = stopped.unwrap_err();
    assert_eq!(
        (error.is_lease_lost(), error.effect()),
        (true, Effect::Unknown),
        "the body had run"
    );
    assert_eq!(at, Timestamp::ORIGIN + ms(4_948));
    assert!(!completed.load(Ordering::SeqCst));
}

#[tokio::test]
async fn failed_renewal_is_retried_without_losing_the_lease() {
    let (locker, faults, clock) = manual_locker();
    let guard = locker.lock("k").ttl(secs(6)).keep_alive().await.unwrap();

    for _ in 0..20 {
        faults.drop_requests(true);
        clock.advance(secs(3)).await;
        faults.drop_requests(false);
        clock.advance(secs(3)).await;
        assert!(guard.is_valid());
    }
}

#[tokio::test]
async fn at_most_one_renewal_is_in_flight() {
    let (locker, faults, clock) = manual_locker();
    *faults.extend_delay.lock().unwrap() = ms(900);
    let guard = locker.lock("k").ttl(secs(6)).keep_alive().await.unwrap();

    clock.advance(ms(59_500)).await;
    assert!(guard.is_valid());
    assert!(Faults::count(&faults.batches) > 20);
    assert!(guard.remaining() <= locker.inspect("k").await.unwrap().leases[0].remaining);

    faults.drop_requests(true);
    clock.advance(secs(10)).await;
    assert!(guard.loss().is_some());
    assert_eq!(Faults::count(&faults.max_batches_in_flight), 1, "even while it is expiring");
}

#[tokio::test]
async fn keep_alive_does_not_shorten_a_longer_extend() {
    let (locker, _, clock) = manual_locker();
    let guard = locker.lock("k").ttl(secs(6)).keep_alive().await.unwrap();
    assert_eq!(guard.extend(secs(60)).await.unwrap(), Extension::Extended);
    let extended = guard.valid_until();

    clock.advance(secs(20)).await;
    assert_eq!(guard.valid_until(), extended);
    let state = locker.inspect("k").await.unwrap();
    assert_eq!(state.leases[0].remaining, secs(40));
}

#[tokio::test]
async fn max_lifetime_stops_renewals() {
    let (locker, _, clock) = manual_locker();
    let request = locker.lock("k").ttl(secs(6)).keep_alive().max_lifetime(secs(30));
    let guard = request.await.unwrap();

    clock.advance(secs(29)).await;
    assert!(guard.is_valid());

    clock.advance(secs(7)).await;
    assert_eq!(guard.loss(), Some(Loss::Expired));
    assert!(!locker.is_locked("k").await.unwrap());
}

#[tokio::test]
async fn extend_does_not_revive_a_lost_lease() {
    let (locker, faults, clock) = manual_locker();
    let guard = locker.lock("k").ttl(secs(5)).await.unwrap();
    // The validity is the TTL minus the drift allowance of 1% and 2 ms.
    clock.advance(ms(4_948)).await;

    let calls = faults.calls();
    assert_eq!(guard.extend(secs(5)).await.unwrap(), Extension::Lost);
    assert_eq!(faults.calls(), calls, "no request is sent after local expiry");
}

#[tokio::test]
async fn revoke_notifies_the_holder_immediately() {
    let (locker, _, clock) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();
    let other = locker.acquire("other").await.unwrap();
    clock.settle().await;

    assert_eq!(locker.revoke("k").await.unwrap().leases, 1);
    assert_eq!(guard.loss(), Some(Loss::Revoked));
    assert_eq!(guard.lost().await, Loss::Revoked);
    assert!(other.is_valid());
    assert!(locker.acquire("k").await.unwrap().token() > guard.token());
}

#[tokio::test]
async fn lost_and_lost_token_are_ready_after_an_earlier_loss() {
    let (locker, _, _) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();

    assert_eq!(locker.revoke("k").await.unwrap().leases, 1);
    assert!(guard.lost_token().is_cancelled());
    assert_eq!(guard.lost().now_or_never(), Some(Loss::Revoked));
}

#[tokio::test]
async fn rejected_renewal_loses_the_lease() {
    let (locker, faults, clock) = manual_locker();
    let guard = locker.lock("k").ttl(secs(6)).keep_alive().await.unwrap();
    let state = locker.inspect("k").await.unwrap();
    assert_eq!(state.leases.len(), 1);

    faults.forget_leases(true);
    clock.advance(secs(2)).await;
    assert_eq!(guard.loss(), Some(Loss::Refused));
}

#[tokio::test]
async fn thousands_of_leases_are_renewed_in_batches() {
    let (memory, clock) = MemoryBackend::manual(7);
    let faulty = FaultyBackend::new(memory);
    let faults = Arc::clone(&faulty.faults);
    let config = Config::builder().ttl(secs(30)).keep_alive(true).build().unwrap();
    let locker = Locker::from_arc(Arc::new(faulty), config);

    let mut guards = Vec::new();
    for n in 0..3_000 {
        guards.push(locker.acquire(format!("k{n}")).await.unwrap());
    }

    clock.advance(secs(300)).await;
    assert!(guards.iter().all(|guard| guard.is_valid()));

    let renewals = Faults::count(&faults.extends);
    let batches = Faults::count(&faults.batches);
    assert!(renewals >= 3_000 * 29, "each is renewed about every 10 s: {renewals}");
    assert!(renewals / batches >= 5, "{renewals} renewals in {batches} batches");
}

#[tokio::test]
async fn renewals_continue_after_a_last_moment_extend_or_downgrade() {
    let (locker, _, clock) = manual_locker();
    let mut guard = locker.lock("k").ttl(secs(6)).keep_alive().await.unwrap();
    clock.settle().await;

    for extend in [true, false] {
        let renewal = clock.next_deadline().unwrap();
        clock.advance(renewal.before(ms(5)).since(locker.runtime().now())).await;
        if extend {
            assert_eq!(guard.extend(secs(6)).await.unwrap(), Extension::Extended);
        } else {
            assert_eq!(guard.downgrade().await.unwrap(), Downgrade::Downgraded);
        }

        clock.advance(secs(60)).await;
        assert!(guard.is_valid());
    }
}

#[tokio::test]
async fn pause_past_max_lifetime_stops_renewals_but_keeps_the_lease() {
    let (locker, faults, clock) = manual_locker();
    let lifetime = ms(3_500);
    let guard = locker.lock("k").ttl(secs(3)).keep_alive().max_lifetime(lifetime).await.unwrap();
    clock.advance(ms(2_900)).await;
    let renewals = Faults::count(&faults.extends);
    assert!(renewals > 0);

    clock.jump_to(Timestamp::ORIGIN + lifetime + ms(100));
    // This would hang if the renewal task kept finding its next event in the past.
    clock.settle().await;
    assert!(guard.is_valid());
    assert_eq!(Faults::count(&faults.extends), renewals);
}

#[tokio::test]
async fn short_renew_timeout_does_not_apply_to_other_leases() {
    let (locker, faults, clock) = manual_locker();
    *faults.extend_delay.lock().unwrap() = ms(700);
    let long = locker.lock("long").ttl(secs(30)).keep_alive().await.unwrap();
    clock.advance(ms(7_500)).await;

    // This lease's renewal times out after 500 ms, and the long lease's after 1 s.
    let _short = locker.lock("short").ttl(secs(3)).keep_alive().await.unwrap();
    clock.settle().await;

    // Both renewals become due together.
    clock.jump_to(Timestamp::ORIGIN + ms(10_100));
    clock.advance(ms(900)).await;
    assert!(long.remaining() > secs(25), "{:?}", long.remaining());
}

#[tokio::test]
async fn lease_survives_a_backend_panic_during_renewal() {
    let (locker, faults, clock) = manual_locker();
    let guard = locker.lock("k").ttl(secs(6)).keep_alive().await.unwrap();

    faults.extend_panics.store(true, Ordering::SeqCst);
    clock.advance(secs(3)).await;

    faults.extend_panics.store(false, Ordering::SeqCst);
    clock.advance(secs(60)).await;
    assert!(guard.is_valid());
}

/// Drops a guard when it is woken, like the waker of an executor that has shut down.
struct DropOnWake(Mutex<Option<Guard>>);

impl Wake for DropOnWake {
    fn wake(self: Arc<Self>) {
        drop(self.0.lock().unwrap().take());
    }
}

#[tokio::test]
async fn dropping_the_guard_in_the_waker_of_lost_does_not_deadlock() {
    let (locker, _, clock) = manual_locker();
    let guard = locker.acquire("k").await.unwrap();
    let mut lost = guard.lost();
    let waker = Waker::from(Arc::new(DropOnWake(Mutex::new(Some(guard)))));
    assert!(lost.poll_unpin(&mut Context::from_waker(&waker)).is_pending());

    let (sender, receiver) = mpsc::channel();
    let admin = locker.clone();
    std::thread::spawn(move || sender.send(support::poll_without_yielding(admin.revoke("k"))));
    let revoked = receiver.recv_timeout(secs(20)).expect("`revoke` has deadlocked");
    assert_eq!(revoked.unwrap().leases, 1);

    clock.settle().await;
    assert_free(&locker, "k").await;
}

#[tokio::test]
async fn hanging_renewal_does_not_block_other_leases() {
    let (locker, faults, clock) = manual_locker();
    faults.extend_hangs_for.set(support::key("silent")).unwrap();
    let keep_alive = |key| locker.lock(key).ttl(secs(5)).keep_alive();
    let silent = keep_alive("silent").await.unwrap();
    let other = keep_alive("other").await.unwrap();

    clock.advance(secs(60)).await;
    assert!(other.is_valid() && !silent.is_valid());
}
