//! Tests the bodies of `run`, `lead` and `run_until`: their state, spawning and shutdown.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use futures::FutureExt as _;
use leasehold::{Effect, Error, ErrorKind, FencingToken, Lease, Locker, timeout_at};
use leasehold_memory::MemoryBackend;
use tokio_util::sync::CancellationToken;

use crate::support::{poll_until_stalled, spawn};

const HOUR: Duration = Duration::from_secs(3_600);

#[tokio::test]
async fn lead_keeps_mutable_state_across_terms_when_spawned() {
    let (backend, clock) = MemoryBackend::manual(1);
    let locker = Locker::new(backend);
    let election = locker.election("scheduler");
    let mut terms: Vec<FencingToken> = Vec::new();
    let admin = locker.clone();

    let leading = spawn(election.lead(async move |lease: Lease| {
        terms.push(lease.token());
        if terms.len() < 3 {
            admin.revoke("scheduler").await.unwrap();
            std::future::pending::<()>().await;
        }
        terms.clone()
    }));

    clock.settle().await;
    let terms = leading.await.unwrap().unwrap();
    assert!(terms.len() == 3 && terms.is_sorted(), "{terms:?}");
}

/// Covers each form that the docs of `run` and `lead` describe.
#[tokio::test]
async fn run_and_lead_work_in_a_spawned_task() {
    async fn work(jobs: &[u32], lease: &Lease) -> usize {
        tokio::task::yield_now().await;
        if lease.is_valid() { jobs.len() } else { 0 }
    }

    let election = Locker::new(MemoryBackend::new()).election("scheduler");
    let leading = spawn(async move {
        let [borrowed, spawned, boxed] = [1, 2, 3].map(|count| vec![0; count]);
        let ran = election.run(async |lease| work(&borrowed, &lease).await).await;
        let spawned = election.lead(async move |lease| work(&spawned, &lease).await);
        let spawned = spawn(spawned).await.unwrap();
        let boxed = election.lead(async move |lease| work(&boxed, &lease).await).boxed().await;
        [ran, spawned, boxed].map(Result::unwrap)
    });
    assert_eq!(leading.await.unwrap(), [1, 2, 3]);
}

#[tokio::test]
async fn is_owner_is_true_for_clones_while_the_body_runs() {
    let locker = Locker::new(MemoryBackend::new());
    let election = locker.election("scheduler");
    let rival = locker.election("scheduler");
    let clone = election.clone();
    let body = async |lease: Lease| {
        assert_eq!(clone.owner_term(), Some(lease.token()));
        assert!(clone.is_owner() && clone.claim().await.unwrap());
        assert!(!rival.is_owner() && !rival.claim().await.unwrap());
    };

    election.run(body).await.unwrap();
    assert!(!clone.is_owner());

    election.lead(body).await.unwrap();
    assert!(!clone.is_owner());

    let mut dropped = Box::pin(election.run(async |_| std::future::pending::<()>().await));
    assert!(poll_until_stalled(dropped.as_mut()).is_none() && clone.is_owner());
    drop(dropped);
    assert!(!clone.is_owner());
}

struct SetOnDrop(Arc<AtomicBool>);

impl Drop for SetOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[tokio::test]
async fn shutdown_cancels_leaders_and_frees_their_keys() {
    let (backend, clock) = MemoryBackend::manual(1);
    let locker = Locker::new(backend.clone());
    let next = Locker::new(backend);
    let stopped = Arc::new(AtomicBool::new(false));
    let election = locker.election("scheduler");
    let work = SetOnDrop(Arc::clone(&stopped));
    let leading = spawn(election.lead(async move |_| {
        let _work = &work;
        std::future::pending::<()>().await;
    }));

    let other = locker.election("reports");
    let running =
        spawn(async move { other.run(async |_| std::future::pending::<()>().await).await });
    clock.settle().await;
    assert!(next.election("scheduler").try_campaign().await.unwrap().is_none());

    // The clock is not advanced, so the shutdown can't complete by a timeout.
    let shutdown = spawn(async move { locker.shutdown(HOUR).await });
    clock.settle().await;
    assert!(shutdown.is_finished(), "the shutdown must not wait for the leaders");
    let report = shutdown.await.unwrap();
    assert!(report.is_clean(), "{report:?}");

    for result in [leading.await.unwrap(), running.await.unwrap()] {
        assert_eq!(result.unwrap_err().kind(), ErrorKind::Closed);
    }
    assert!(stopped.load(Ordering::SeqCst));

    for name in ["scheduler", "reports"] {
        assert!(next.election(name).try_campaign().await.unwrap().is_some());
    }
}

/// This is how programs stop gracefully without `run_until`.
#[tokio::test]
async fn manual_stop_waits_for_the_leader_but_not_for_a_follower() {
    const BATCH: Duration = Duration::from_secs(5);
    let (backend, clock) = MemoryBackend::manual(1);
    let finished = Arc::new(AtomicU32::new(0));

    let start = async || {
        let locker = Locker::new(backend.clone());
        let stop = CancellationToken::new();
        let election = locker.election("relay");
        let runtime = locker.runtime().clone();
        let stopping = stop.clone();
        let finished = Arc::clone(&finished);
        let task = spawn(election.lead(async move |_| {
            while !stopping.is_cancelled() {
                runtime.sleep(BATCH).await;
                finished.fetch_add(1, Ordering::SeqCst);
            }
        }));
        clock.settle().await;

        move || async move {
            stop.cancel();
            if election.is_owner() {
                timeout_at(locker.runtime().clock(), locker.runtime().now() + HOUR, task).await;
            }
            locker.shutdown(HOUR).await
        }
    };
    let stop_leader = start().await;
    let stop_follower = start().await;

    let follower = spawn(stop_follower());
    let leader = spawn(stop_leader());
    clock.settle().await;
    assert!(follower.is_finished() && !leader.is_finished());

    clock.advance(BATCH).await;
    assert!(leader.is_finished());
    assert!(follower.await.unwrap().is_clean() && leader.await.unwrap().is_clean());
    assert_eq!(finished.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn run_until_stops_follower_at_once_and_leader_after_its_batch() {
    const BATCH: Duration = Duration::from_secs(70);
    for is_revoked in [false, true] {
        let (backend, clock) = MemoryBackend::manual(1);
        let locker = Locker::new(backend);
        let stop = CancellationToken::new();
        let [leader, follower] = [(); 2].map(|()| {
            let locker = locker.clone();
            let stop = stop.clone();
            spawn(async move {
                let batch = async |_| {
                    locker.runtime().sleep(BATCH).await;
                    // An output need not be `Sync`.
                    std::cell::Cell::new(7)
                };
                locker.election("relay").run_until(&stop, batch).await
            })
        });
        clock.settle().await;

        stop.cancel();
        clock.settle().await;
        assert!(follower.is_finished() && !leader.is_finished());

        if is_revoked {
            locker.revoke("relay").await.unwrap();
        }
        clock.advance(BATCH).await;
        assert_eq!(follower.await.unwrap().unwrap(), None);
        assert_eq!(leader.await.unwrap().unwrap(), (!is_revoked).then(|| 7.into()));
        assert!(!locker.is_locked("relay").await.unwrap());
    }
}

#[tokio::test]
async fn run_until_propagates_a_panic_and_frees_the_key() {
    let election = Locker::new(MemoryBackend::new()).election("relay");

    let leading = election.run_until(&CancellationToken::new(), async |_| panic!("in a batch"));
    let joined: Result<leasehold::Result<Option<()>>, _> = spawn(leading).await;
    assert!(joined.unwrap_err().is_panic());
    assert!(election.try_campaign().await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn run_campaigns_again_if_its_grant_is_revoked_in_flight() {
    let backend = MemoryBackend::new();
    backend.fail_next(Error::new(ErrorKind::IdReused, Effect::None, "revoked"));
    assert_eq!(Locker::new(backend).election("relay").run(async |_| 7).await.unwrap(), 7);
}
