//! The leases that are held: each counts until it ends, whatever ends it.

use futures::FutureExt as _;
use leasehold::{Extension, LockBackend as _, Locker, Loss};
use leasehold_memory::MemoryBackend;

use super::seen;
use crate::support::{self, Faulty, manual, poll_times, secs, spawn};

/// What ends a lease, and what it counts as.
async fn ends(
    end: &str,
    loss: Option<&str>,
    how: impl AsyncFnOnce(Locker<Faulty>, leasehold::VirtualClock, std::sync::Arc<support::Faults>),
) {
    seen(async |mut seen| {
        let (locker, faults, clock) = manual();
        how(locker, clock.clone(), faults).await;
        clock.settle().await;
        assert_eq!(seen.gauge("active_leases"), 0.0);
        assert_eq!(seen.count("acquisitions_total granted"), 1);
        assert_eq!(seen.samples(&format!("hold_seconds {end}")).len(), 1, "{:?}", seen.histograms);
        let is_loss = |(name, count): &(&String, &u64)| name.starts_with("lost") && **count > 0;
        let lost: Vec<_> = seen.counters.iter().filter(is_loss).collect();
        match loss {
            Some(loss) => assert_eq!(lost, [(&format!("lost_total {loss}"), &1)]),
            None => assert!(lost.is_empty(), "{lost:?}"),
        }
    })
    .await;
}

#[tokio::test]
async fn a_lease_is_active_until_it_is_released() {
    seen(async |mut seen| {
        let (locker, _, clock) = manual();
        let guard = locker.acquire("k").await.unwrap();
        let other = locker.acquire("l").await.unwrap();
        assert_eq!(seen.gauge("active_leases"), 2.0);
        clock.advance(secs(7)).await;
        guard.release().await.unwrap();
        assert_eq!(seen.gauge("active_leases"), 1.0);
        assert_eq!(seen.samples("hold_seconds released"), [7.0]);
        drop(other);
        assert_eq!(seen.gauge("active_leases"), 0.0);
    })
    .await;
}

#[tokio::test]
async fn a_dropped_guard_is_no_active_lease() {
    ends("released", None, async |locker, _, _| drop(locker.acquire("k").await.unwrap())).await;
}

#[tokio::test]
async fn a_guard_dropped_after_its_end_is_counted_once() {
    ends("lost", Some("expired"), async |locker, clock, _| {
        let guard = locker.acquire("k").await.unwrap();
        clock.advance(secs(60)).await;
        assert_eq!(guard.loss(), Some(Loss::Expired));
        drop(guard);
    })
    .await;
}

#[tokio::test]
async fn a_lost_lease_is_not_active_while_its_guard_lives() {
    seen(async |mut seen| {
        let (locker, _, clock) = manual();
        let guard = locker.acquire("k").await.unwrap();
        clock.advance(secs(60)).await;
        assert_eq!(seen.gauge("active_leases"), 0.0);
        drop(guard);
    })
    .await;
}

#[tokio::test]
async fn a_refused_extension_ends_the_active_lease() {
    seen(async |mut seen| {
        let (memory, _clock) = MemoryBackend::manual(1);
        let locker = Locker::new(memory.clone());
        let guard = locker.acquire("k").await.unwrap();
        memory.release(guard.key(), guard.id()).await.unwrap();
        assert_eq!(guard.extend(secs(30)).await.unwrap(), Extension::Lost);
        assert_eq!(seen.gauge("active_leases"), 0.0);
        assert_eq!(seen.count("lost_total refused"), 1);
    })
    .await;
}

#[tokio::test]
async fn a_revoked_lease_is_not_active() {
    ends("lost", Some("revoked"), async |locker, _, _| {
        let guard = locker.acquire("k").await.unwrap();
        locker.revoke("k").await.unwrap();
        assert_eq!(guard.loss(), Some(Loss::Revoked));
    })
    .await;
}

#[tokio::test]
async fn a_body_that_panics_leaves_no_active_lease() {
    ends("released", None, async |locker, _, _| {
        let body = locker.with("k", async |_lease| panic!("the body's own"));
        let panicked = std::panic::AssertUnwindSafe(body).catch_unwind().await;
        assert!(panicked.is_err());
    })
    .await;
}

#[tokio::test]
async fn a_body_stopped_by_a_loss_leaves_no_active_lease() {
    ends("lost", Some("expired"), async |locker, clock, _| {
        let body = spawn(async move {
            locker.with("k", async |_lease| std::future::pending::<()>().await).await
        });
        clock.advance(secs(60)).await;
        assert!(body.await.unwrap().unwrap_err().is_lease_lost());
    })
    .await;
}

#[tokio::test]
async fn a_shutdown_leaves_no_active_lease() {
    ends("lost", Some("shutdown"), async |locker, clock, _| {
        let guard = locker.acquire("k").await.unwrap();
        let ending = spawn(async move { locker.shutdown(secs(1)).await });
        clock.advance(secs(2)).await;
        assert_eq!(ending.await.unwrap().taken_away.len(), 1);
        drop(guard);
    })
    .await;
}

#[tokio::test]
async fn an_acquisition_cancelled_after_its_grant_is_never_active() {
    seen(async |mut seen| {
        let (locker, faults, clock) = manual();
        faults.mute(true);
        drop(poll_times(locker.acquire("k"), 3).await);
        faults.mute(false);
        clock.settle().await;
        assert_eq!(seen.gauge("acquiring"), 0.0);
        assert_eq!(seen.gauges.get("active_leases"), None);
        assert_eq!(seen.count("acquisitions_total cancelled"), 1);
        assert_eq!(seen.count("reaped_total released"), 1, "the orphan was released");
    })
    .await;
}

#[tokio::test]
async fn a_lease_taken_before_anybody_listened_does_not_count_down() {
    let (locker, _, _clock) = manual();
    let guard = locker.acquire("k").await.unwrap();
    seen(async |mut seen| {
        leasehold::observe::describe();
        drop(guard);
        assert_eq!(seen.look().gauges.get("active_leases"), None);
        drop(locker.acquire("k").await.unwrap());
        assert_eq!(seen.gauge("active_leases"), 0.0);
    })
    .await;
}

#[tokio::test]
async fn leases_that_die_with_their_locker_and_executor_are_not_active() {
    seen(async |mut seen| {
        let (locker, _, _clock) = manual();
        let guard = locker.lock("k").keep_alive().await.unwrap();
        drop((locker, guard));
        assert_eq!(seen.gauge("active_leases"), 0.0);
    })
    .await;
}
