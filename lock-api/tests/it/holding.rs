//! Keeping a lease, and learning of its loss in time.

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

use crate::support::{self, Faults, Faulty, assert_untouched, manual, ms, secs, spawn};

#[tokio::test]
async fn a_kept_lease_outlives_its_ttl_and_ends_with_its_guard() {
    let (locker, _, clock) = manual();
    let guard = locker.lock("k").ttl(secs(5)).keep_alive().await.unwrap();
    clock.advance(secs(600)).await;
    assert!(guard.is_valid());
    assert!(locker.is_locked("k").await.unwrap());
    drop(guard);
    clock.settle().await;
    assert_untouched(&locker, "k").await;
    clock.advance(secs(60)).await;
    assert_untouched(&locker, "k").await;
}

#[tokio::test]
async fn a_lease_without_keep_alive_is_lost_at_valid_until_and_expiring_before() {
    let (locker, _, clock) = manual();
    let guard = locker.lock("k").ttl(secs(10)).await.unwrap();
    let valid_until = guard.valid_until();
    assert_eq!(valid_until, locker.runtime().now() + ms(9_898), "1 % and 2 ms off");
    let seen = |what: &'static str, future: futures::future::BoxFuture<'static, ()>| {
        let runtime = locker.runtime().clone();
        spawn(async move {
            future.await;
            (what, runtime.now())
        })
    };
    let lost = guard.lost();
    let token = guard.lost_token();
    let expiring = seen("expiring", Box::pin(guard.expiring()));
    let lost = seen("lost", Box::pin(async move { assert_eq!(lost.await, Loss::Expired) }));
    let cancelled = seen("cancelled", Box::pin(async move { token.cancelled().await }));
    clock.advance(secs(60)).await;
    assert_eq!(expiring.await.unwrap().1, valid_until.before(ms(2_500)));
    assert_eq!(lost.await.unwrap().1, valid_until);
    assert_eq!(cancelled.await.unwrap().1, valid_until);
    assert_eq!(guard.loss(), Some(Loss::Expired));
}

#[tokio::test]
async fn loss_is_told_on_time_while_the_server_is_frozen() {
    let (locker, faults, clock) = manual();
    let guard = locker.lock("k").ttl(secs(6)).keep_alive().await.unwrap();
    clock.advance(secs(3)).await;
    let renewed_until = guard.valid_until();
    faults.freeze(true);
    let lost = guard.lost();
    let runtime = locker.runtime().clone();
    let told = spawn(async move { (lost.await, runtime.now()) });
    clock.advance(secs(30)).await;
    let (loss, at) = told.await.unwrap();
    assert_eq!((loss, at), (Loss::Expired, renewed_until));
}

#[tokio::test]
async fn is_valid_compares_the_clock_and_waits_for_no_timer() {
    let (locker, _, clock) = manual();
    let guard = locker.lock("k").ttl(secs(10)).await.unwrap();
    let valid_until = guard.valid_until();
    clock.jump_to(valid_until.before(std::time::Duration::from_nanos(1)));
    assert!(guard.is_valid());
    clock.jump_to(valid_until);
    assert!(!guard.is_valid(), "no task has run since the clock moved");
    assert_eq!(guard.loss(), Some(Loss::Expired));
}

#[tokio::test]
async fn a_holder_that_wakes_too_late_learns_of_its_loss_before_its_body_goes_on() {
    let (locker, _, clock) = manual();
    let went_on = AtomicBool::new(false);
    let with = locker.lock("k").ttl(secs(5)).with(async |_| {
        tokio::task::yield_now().await;
        went_on.store(true, Ordering::SeqCst);
    });
    let mut with = std::pin::pin!(with);
    assert!(support::poll_now(with.as_mut()).is_none());
    // The machine stops here for longer than the lease lasts, and no timer has fired yet.
    clock.jump_to(locker.runtime().now() + secs(60));
    assert!(support::poll_alone(with).unwrap_err().is_lease_lost());
    assert!(!went_on.load(Ordering::SeqCst));
}

#[tokio::test]
async fn with_stops_the_body_at_the_local_deadline_and_returns_the_loss() {
    let (locker, faults, clock) = manual();
    let went_on = Arc::new(AtomicBool::new(false));
    let (body, seen) = (locker.clone(), Arc::clone(&went_on));
    let with = spawn(async move {
        let runtime = body.runtime().clone();
        let stopped = body.lock("k").ttl(secs(5)).keep_alive().with(async |_| {
            runtime.sleep(secs(100)).await;
            seen.store(true, Ordering::SeqCst);
        });
        (stopped.await, body.runtime().now())
    });
    clock.settle().await;
    faults.freeze(true);
    clock.advance(secs(200)).await;
    let (stopped, at) = with.await.unwrap();
    let lost = stopped.unwrap_err();
    assert_eq!((lost.is_lease_lost(), lost.effect()), (true, Effect::Unknown), "it was at work");
    assert_eq!(at, Timestamp::ORIGIN + ms(4_948));
    assert!(!went_on.load(Ordering::SeqCst));
}

#[tokio::test]
async fn a_failed_renewal_is_tried_again_and_does_not_end_the_lease() {
    let (locker, faults, clock) = manual();
    let guard = locker.lock("k").ttl(secs(6)).keep_alive().await.unwrap();
    for _ in 0..20 {
        faults.freeze(true);
        clock.advance(secs(3)).await;
        faults.freeze(false);
        clock.advance(secs(3)).await;
        assert!(guard.is_valid());
    }
}

#[tokio::test]
async fn a_renewal_is_never_sent_while_the_last_one_is_on_its_way() {
    let (locker, faults, clock) = manual();
    *faults.slow_extend.lock().unwrap() = ms(900);
    let guard = locker.lock("k").ttl(secs(6)).keep_alive().await.unwrap();
    clock.advance(ms(59_500)).await;
    assert!(guard.is_valid());
    assert!(Faults::count(&faults.batches) > 20);
    assert!(guard.remaining() <= locker.inspect("k").await.unwrap().leases[0].remaining);
    faults.freeze(true);
    clock.advance(secs(10)).await;
    assert!(guard.loss().is_some());
    assert_eq!(Faults::count(&faults.most_extending), 1, "also while it is expiring");
}

#[tokio::test]
async fn a_longer_extension_is_not_shortened_by_keep_alive() {
    let (locker, _, clock) = manual();
    let guard = locker.lock("k").ttl(secs(6)).keep_alive().await.unwrap();
    assert_eq!(guard.extend(secs(60)).await.unwrap(), Extension::Extended);
    let extended = guard.valid_until();
    clock.advance(secs(20)).await;
    assert_eq!(guard.valid_until(), extended);
    let state = locker.inspect("k").await.unwrap();
    assert_eq!(state.leases[0].remaining, secs(40));
}

#[tokio::test]
async fn a_lease_is_not_renewed_past_its_maximum_lifetime() {
    let (locker, _, clock) = manual();
    let request = locker.lock("k").ttl(secs(6)).keep_alive().max_lifetime(secs(30));
    let guard = request.await.unwrap();
    clock.advance(secs(29)).await;
    assert!(guard.is_valid());
    clock.advance(secs(7)).await;
    assert_eq!(guard.loss(), Some(Loss::Expired));
    assert!(!locker.is_locked("k").await.unwrap());
}

#[tokio::test]
async fn a_lost_lease_is_not_brought_back_by_an_extension() {
    let (locker, faults, clock) = manual();
    let guard = locker.lock("k").ttl(secs(5)).await.unwrap();
    clock.advance(ms(4_948)).await;
    let calls = faults.calls();
    assert_eq!(guard.extend(secs(5)).await.unwrap(), Extension::Lost);
    assert_eq!(faults.calls(), calls, "past the local deadline nobody is asked");
}

#[tokio::test]
async fn a_revoked_lease_is_lost_at_once() {
    let (locker, _, clock) = manual();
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
async fn a_holder_that_asks_only_after_the_loss_is_told_at_once() {
    let (locker, _, _) = manual();
    let guard = locker.acquire("k").await.unwrap();
    assert_eq!(locker.revoke("k").await.unwrap().leases, 1);
    assert!(guard.lost_token().is_cancelled());
    assert_eq!(guard.lost().now_or_never(), Some(Loss::Revoked));
}

#[tokio::test]
async fn a_lease_that_the_backend_refuses_to_renew_is_lost_with_that_renewal() {
    let (locker, faults, clock) = manual();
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
    let faulty = Faulty::new(memory);
    let faults = Arc::clone(&faulty.faults);
    let config = Config::builder().ttl(secs(30)).keep_alive(true).build().unwrap();
    let locker = Locker::from_arc(Arc::new(faulty), config);
    let mut guards = Vec::new();
    for n in 0..3_000 {
        guards.push(locker.acquire(format!("k{n}")).await.unwrap());
    }
    clock.advance(secs(300)).await;
    assert!(guards.iter().all(|guard| guard.is_valid()));
    let (leases, batches) = (Faults::count(&faults.extends), Faults::count(&faults.batches));
    assert!(leases >= 3_000 * 29, "each is renewed about every 10 s: {leases}");
    assert!(leases / batches >= 5, "{leases} renewals in {batches} batches");
}

#[tokio::test]
async fn an_extension_just_before_a_renewal_does_not_stop_the_renewals() {
    let (locker, _, clock) = manual();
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
async fn the_end_of_the_lifetime_slept_through_stops_the_renewals_and_nothing_else() {
    let (locker, faults, clock) = manual();
    let lifetime = ms(3_500);
    let guard = locker.lock("k").ttl(secs(3)).keep_alive().max_lifetime(lifetime).await.unwrap();
    clock.advance(ms(2_900)).await;
    let renewed = Faults::count(&faults.extends);
    assert!(renewed > 0);
    clock.jump_to(Timestamp::ORIGIN + lifetime + ms(100));
    // A keeper that finds its next event in the past again and again would never let this come
    // back.
    clock.settle().await;
    assert!(guard.is_valid());
    assert_eq!(Faults::count(&faults.extends), renewed);
}

#[tokio::test]
async fn a_lease_with_little_time_for_a_renewal_takes_none_from_others() {
    let (locker, faults, clock) = manual();
    *faults.slow_extend.lock().unwrap() = ms(700);
    let long = locker.lock("long").ttl(secs(30)).keep_alive().await.unwrap();
    clock.advance(ms(7_500)).await;
    // It gives a renewal half a second, the other a whole one.
    let _short = locker.lock("short").ttl(secs(3)).keep_alive().await.unwrap();
    clock.settle().await;
    clock.jump_to(Timestamp::ORIGIN + ms(10_100));
    clock.advance(ms(900)).await;
    assert!(long.remaining() > secs(25), "{:?}", long.remaining());
}

#[tokio::test]
async fn a_backend_that_panics_costs_a_try_and_not_the_leases() {
    let (locker, faults, clock) = manual();
    let guard = locker.lock("k").ttl(secs(6)).keep_alive().await.unwrap();
    faults.panicking.store(true, Ordering::SeqCst);
    clock.advance(secs(3)).await;
    faults.panicking.store(false, Ordering::SeqCst);
    clock.advance(secs(60)).await;
    assert!(guard.is_valid());
}

/// Drops a guard when it is woken, as an executor does that is gone.
struct Dropping(Mutex<Option<Guard<Faulty>>>);

impl Wake for Dropping {
    fn wake(self: Arc<Self>) {
        drop(self.0.lock().unwrap().take());
    }
}

#[tokio::test]
async fn a_holder_that_is_woken_by_a_loss_can_release_at_once() {
    let (locker, _, clock) = manual();
    let guard = locker.acquire("k").await.unwrap();
    let mut lost = guard.lost();
    let waker = Waker::from(Arc::new(Dropping(Mutex::new(Some(guard)))));
    assert!(lost.poll_unpin(&mut Context::from_waker(&waker)).is_pending());
    let (told, done) = mpsc::channel();
    let revoking = locker.clone();
    std::thread::spawn(move || told.send(support::poll_alone(revoking.revoke("k"))));
    let revoked = done.recv_timeout(secs(20)).expect("it waits for itself");
    assert_eq!(revoked.unwrap().leases, 1);
    clock.settle().await;
    assert_untouched(&locker, "k").await;
}

#[tokio::test]
async fn a_silent_key_costs_no_other_lease_its_renewal() {
    let (locker, faults, clock) = manual();
    faults.silent.set(support::key("silent")).unwrap();
    let keep = |key| locker.lock(key).ttl(secs(5)).keep_alive();
    let (silent, other) = (keep("silent").await.unwrap(), keep("other").await.unwrap());
    clock.advance(secs(60)).await;
    assert!(other.is_valid() && !silent.is_valid());
}
