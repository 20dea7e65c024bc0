//! Work of a leader, with its own state, up to a shutdown.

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

use crate::support::spawn;

const HOUR: Duration = Duration::from_secs(3_600);

#[tokio::test]
async fn a_leaders_work_can_have_state_of_its_own_and_be_spawned() {
    let (backend, clock) = MemoryBackend::manual(1);
    let locker = Locker::new(backend);
    let election = locker.election("scheduler");
    let mut terms: Vec<FencingToken> = Vec::new();
    let revoking = locker.clone();
    let leading = spawn(election.lead(async move |lease: Lease| {
        terms.push(lease.token());
        if terms.len() < 3 {
            revoking.revoke("scheduler").await.unwrap();
            std::future::pending::<()>().await;
        }
        terms.clone()
    }));
    clock.settle().await;
    let terms = leading.await.unwrap().unwrap();
    assert!(terms.len() == 3 && terms.is_sorted(), "{terms:?}");
}

/// Each form that the docs of `run` and `lead` name.
#[tokio::test]
async fn a_spawned_block_can_lead() {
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
async fn an_election_and_its_clones_are_the_owner_for_as_long_as_a_body_leads() {
    let locker = Locker::new(MemoryBackend::new());
    let (election, rival) = (locker.election("scheduler"), locker.election("scheduler"));
    let page = election.clone();
    let body = async |lease: Lease| {
        assert_eq!(page.owner_term(), Some(lease.token()));
        assert!(page.is_owner() && page.claim().await.unwrap());
        assert!(!rival.is_owner() && !rival.claim().await.unwrap());
    };
    election.run(body).await.unwrap();
    assert!(!page.is_owner());
    election.lead(body).await.unwrap();
    assert!(!page.is_owner());

    let mut dropped = Box::pin(election.run(async |_| std::future::pending::<()>().await));
    assert!(dropped.as_mut().now_or_never().is_none() && page.is_owner());
    drop(dropped);
    assert!(!page.is_owner());
}

struct Stopped(Arc<AtomicBool>);

impl Drop for Stopped {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[tokio::test]
async fn a_shutdown_stops_a_leader_at_once_and_lets_the_next_one_lead() {
    let (backend, clock) = MemoryBackend::manual(1);
    let (locker, next) = (Locker::new(backend.clone()), Locker::new(backend));
    let stopped = Arc::new(AtomicBool::new(false));
    let (election, work) = (locker.election("scheduler"), Stopped(Arc::clone(&stopped)));
    let leading = spawn(election.lead(async move |_| {
        let _work = &work;
        std::future::pending::<()>().await;
    }));
    let other = locker.election("reports");
    let running =
        spawn(async move { other.run(async |_| std::future::pending::<()>().await).await });
    clock.settle().await;
    assert!(next.election("scheduler").try_campaign().await.unwrap().is_none());

    // The clock does not move: whatever waits for it does not end.
    let closing = spawn(async move { locker.shutdown(HOUR).await });
    clock.settle().await;
    assert!(closing.is_finished(), "it waits for the leaders");
    let report = closing.await.unwrap();
    assert!(report.is_clean(), "{report:?}");
    for ended in [leading.await.unwrap(), running.await.unwrap()] {
        assert_eq!(ended.unwrap_err().kind(), ErrorKind::Closed);
    }
    assert!(stopped.load(Ordering::SeqCst));
    for name in ["scheduler", "reports"] {
        assert!(next.election(name).try_campaign().await.unwrap().is_some());
    }
}

/// Programs without `run_until` do it this way.
#[tokio::test]
async fn at_a_shutdown_the_leader_finishes_its_batch_and_a_follower_does_not_wait() {
    const BATCH: Duration = Duration::from_secs(5);
    let (backend, clock) = MemoryBackend::manual(1);
    let finished = Arc::new(AtomicU32::new(0));
    let start = async || {
        let (locker, stop) = (Locker::new(backend.clone()), CancellationToken::new());
        let (election, runtime) = (locker.election("relay"), locker.runtime().clone());
        let (stopping, finished) = (stop.clone(), Arc::clone(&finished));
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
    let (stop_leader, stop_follower) = (start().await, start().await);

    let (follower, leader) = (spawn(stop_follower()), spawn(stop_leader()));
    clock.settle().await;
    assert!(follower.is_finished() && !leader.is_finished());
    clock.advance(BATCH).await;
    assert!(leader.is_finished());
    assert!(follower.await.unwrap().is_clean() && leader.await.unwrap().is_clean());
    assert_eq!(finished.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_stop_ends_a_follower_at_once_and_a_leader_after_its_batch_or_its_loss() {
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
async fn a_panic_of_the_leader_reaches_its_caller_and_frees_the_key() {
    let election = Locker::new(MemoryBackend::new()).election("relay");
    let leading = election.run_until(&CancellationToken::new(), async |_| panic!("in a batch"));
    let ended: Result<leasehold::Result<Option<()>>, _> = spawn(leading).await;
    assert!(ended.unwrap_err().is_panic());
    assert!(election.try_campaign().await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_candidate_whose_grant_was_revoked_on_its_way_campaigns_again() {
    let backend = MemoryBackend::new();
    backend.fail_next(Error::new(ErrorKind::IdReused, Effect::None, "revoked"));
    assert_eq!(Locker::new(backend).election("relay").run(async |_| 7).await.unwrap(), 7);
}
