//! Tests `Election`: campaigns, observers, `run` and ownership.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering},
};

use leasehold::{Election, ErrorKind, FencingToken, Locker, Release, Timestamp, VirtualClock};
use leasehold_memory::MemoryBackend;

use super::MAX_POLLS;
use crate::support::{
    Faults, FaultyBackend, assert_free, manual_locker, ms, poll_times, secs, spawn,
};

type Process = (Locker, Arc<Faults>);

/// Two processes on one backend. Each has its own faults, so that one can be partitioned.
fn two_processes() -> ([Process; 2], VirtualClock) {
    let (memory, clock) = MemoryBackend::manual(1);
    let lockers = [memory.clone(), memory].map(|memory| {
        let faulty = FaultyBackend::new(memory);
        let faults = Arc::clone(&faulty.faults);
        (Locker::new(faulty), faults)
    });
    (lockers, clock)
}

#[tokio::test]
async fn candidates_lead_in_fifo_order() {
    let (locker, _, clock) = manual_locker();
    let order = Arc::new(Mutex::new(Vec::new()));
    let mut candidates = Vec::new();
    for number in 0..5_u32 {
        let election = locker.election("e");
        let order = Arc::clone(&order);
        let runtime = locker.runtime().clone();
        candidates.push(spawn(async move {
            let leadership = election.campaign().await.unwrap();
            order.lock().unwrap().push((number, leadership.term()));
            runtime.sleep(secs(100)).await;
            assert!(leadership.is_leader(), "leadership is renewed automatically");
            leadership.resign().await.unwrap()
        }));
        clock.settle().await;
    }

    clock.advance(secs(600)).await;
    for candidate in candidates {
        assert_eq!(candidate.await.unwrap(), Release::Released);
    }

    let order = std::mem::take(&mut *order.lock().unwrap());
    assert_eq!(order.iter().map(|(number, _)| *number).collect::<Vec<_>>(), [0, 1, 2, 3, 4]);
    assert!(order.is_sorted_by(|(_, earlier), (_, later)| earlier < later), "terms increase");
    assert_free(&locker, "e").await;
}

#[tokio::test]
async fn partitioned_leader_stops_before_the_next_one_starts() {
    let ([(one, faults), (other, _)], clock) = two_processes();
    let leadership = one.election("e").ttl(secs(10)).campaign().await.unwrap();
    let lost = leadership.lost();
    let runtime = one.runtime().clone();
    let stopped = spawn(async move {
        lost.await;
        runtime.now()
    });

    let next = spawn(async move {
        let next = other.election("e").campaign().await.unwrap();
        (other.runtime().now(), next)
    });
    clock.advance(secs(60)).await;
    assert!(!next.is_finished());

    faults.drop_requests(true);
    clock.advance(secs(10)).await;
    let stopped = stopped.await.unwrap();
    let (started, next) = next.await.unwrap();
    assert!(stopped < started, "stopped at {stopped}, the next started at {started}");
    assert!(next.term() > leadership.term() && !leadership.is_leader() && next.is_leader());
}

#[tokio::test]
async fn resign_and_drop_hand_off_immediately() {
    let (locker, _, clock) = manual_locker();
    for resigns in [true, false] {
        let election = locker.election("e");
        let leadership = election.campaign().await.unwrap();
        let next = spawn({
            let election = election.clone();
            async move { election.campaign().await.unwrap() }
        });
        clock.settle().await;
        assert!(election.try_campaign().await.unwrap().is_none());

        if resigns {
            assert_eq!(leadership.resign().await.unwrap(), Release::Released);
        } else {
            drop(leadership);
        }
        clock.settle().await;
        assert!(next.is_finished());
        next.await.unwrap().resign().await.unwrap();
    }
}

#[tokio::test]
async fn leader_reports_label_term_and_times() {
    let (locker, _, clock) = manual_locker();
    let election = locker.election("e").label("node-1").ttl(secs(9));
    assert_eq!(election.leader().await.unwrap(), None);

    let leadership = election.campaign().await.unwrap();
    clock.advance(secs(1)).await;
    let leader = locker.election("e").leader().await.unwrap().unwrap();
    assert_eq!((leader.holder.label(), leader.term), (Some("node-1"), leadership.term()));
    assert_eq!((leader.since, leader.remaining), (secs(1), secs(8)));

    drop(leadership);
    let _reader = locker.read("other").await.unwrap();
    assert_eq!(locker.election("other").leader().await.unwrap(), None, "a reader does not lead");
}

#[tokio::test]
async fn observe_every_reports_each_leader_and_vacancy_once() {
    let (locker, faults, clock) = manual_locker();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let election = locker.election("e");
    let task_seen = Arc::clone(&seen);
    let observer = spawn(async move {
        let mut changes = election.observe_every(ms(100)).unwrap();
        loop {
            let change = changes.next().await;
            let change = change
                .map(|current| current.map(|leader| leader.holder.label().unwrap().to_owned()));
            task_seen.lock().unwrap().push(change.map_err(|error| error.kind()));
        }
    });
    clock.settle().await;

    for name in ["a", "b"] {
        let leadership = locker.election("e").label(name).campaign().await.unwrap();
        clock.advance(secs(30)).await;
        leadership.resign().await.unwrap();
        if name == "b" {
            clock.advance(secs(1)).await;
        }
    }

    let leader = |name: &str| Ok(Some(name.to_owned()));
    assert_eq!(*seen.lock().unwrap(), [Ok(None), leader("a"), leader("b"), Ok(None)]);
    assert!(faults.calls() > 0);
    observer.abort();

    assert_eq!(locker.election("e").observe_every(ms(0)).unwrap_err().kind(), ErrorKind::Invalid);
}

#[tokio::test]
async fn observe_reports_a_new_term_of_the_same_candidate() {
    let (locker, _, clock) = manual_locker();
    let election = locker.election("e").label("a");
    let mut changes = election.observe();

    let first = election.campaign().await.unwrap();
    assert_eq!(changes.next().await.unwrap().unwrap().term, first.term());

    first.resign().await.unwrap();
    let second = election.campaign().await.unwrap();
    let next = spawn(async move { changes.next().await });
    clock.advance(secs(1)).await;
    assert_eq!(next.await.unwrap().unwrap().unwrap().term, second.term());
}

#[tokio::test]
async fn run_leads_again_with_a_greater_term_after_a_loss() {
    let ([(one, faults), (other, _)], clock) = two_processes();
    let log = Arc::new(Mutex::new(Vec::new()));
    let task_log = Arc::clone(&log);
    let runtime = one.runtime().clone();
    let running = spawn(async move {
        let election = one.election("e").ttl(secs(10));
        let calls = AtomicUsize::new(0);
        election
            .run(async |lease| {
                task_log.lock().unwrap().push((lease.token(), runtime.now()));
                if calls.fetch_add(1, Ordering::SeqCst) == 0 {
                    std::future::pending::<()>().await;
                }
                "done"
            })
            .await
    });
    clock.advance(secs(60)).await;

    let rival = other.clone();
    let next = spawn(async move { rival.election("e").campaign().await.unwrap() });
    clock.settle().await;

    faults.forget_leases(true);
    clock.advance(secs(10)).await;
    faults.forget_leases(false);
    let interim = next.await.unwrap();
    clock.advance(secs(60)).await;
    assert!(!running.is_finished(), "the rival is the leader");

    let term = interim.term();
    interim.resign().await.unwrap();
    clock.advance(secs(60)).await;
    assert_eq!(running.await.unwrap().unwrap(), "done");

    let log: Vec<(FencingToken, Timestamp)> = log.lock().unwrap().clone();
    assert_eq!(log.len(), 2);
    assert!(log[0].0 < term && term < log[1].0);
    assert_free(&other, "e").await;
}

#[tokio::test]
async fn run_stays_queued_while_another_candidate_leads() {
    let (locker, _, clock) = manual_locker();
    let leader = locker.election("e").campaign().await.unwrap();

    let standby = locker.clone();
    let running = spawn(async move { standby.election("e").run(async |_| ()).await });
    clock.advance(secs(100)).await;
    assert_eq!(locker.inspect("e").await.unwrap().waiters[0].waited, secs(100));

    leader.resign().await.unwrap();
    clock.settle().await;
    assert!(running.is_finished());
}

#[tokio::test]
async fn run_returns_permanent_errors() {
    let (locker, _, _clock) = manual_locker();
    let run = |election: Election| async move { election.run(async |_| ()).await };

    assert_eq!(run(locker.election("")).await.unwrap_err().kind(), ErrorKind::Invalid);

    let too_long = locker.election("e").ttl(secs(31 * 86_400));
    assert_eq!(run(too_long).await.unwrap_err().kind(), ErrorKind::Invalid);

    assert!(locker.shutdown(secs(0)).await.is_clean());
    assert_eq!(run(locker.election("e")).await.unwrap_err().kind(), ErrorKind::Closed);
}

#[tokio::test]
async fn run_returns_closed_after_shutdown() {
    let (locker, _, clock) = manual_locker();
    let election = locker.election("e");
    let running =
        spawn(async move { election.run(async |_| std::future::pending::<()>().await).await });
    clock.settle().await;

    let shutdown = spawn(async move { locker.shutdown(secs(0)).await });
    clock.advance(secs(1)).await;
    assert_eq!(shutdown.await.unwrap().taken_away.len(), 1);
    assert_eq!(running.await.unwrap().unwrap_err().kind(), ErrorKind::Closed);
}

#[tokio::test]
async fn campaign_is_cancel_safe() {
    for polls in 0..MAX_POLLS {
        let (locker, faults, clock) = manual_locker();
        faults.yields.store(3, Ordering::SeqCst);
        let election = locker.election("e");
        let leader = election.campaign().await.unwrap();

        let mut campaign = Box::pin(election.campaign());
        let early = poll_times(&mut campaign, polls / 2).await;
        drop(leader);
        let late = match early {
            Some(early) => Some(early),
            None => poll_times(&mut campaign, polls - polls / 2).await,
        };

        drop((campaign, late));
        clock.advance(secs(1)).await;
        assert_free(&locker, "e").await;
        clock.advance(secs(60)).await;
        assert_free(&locker, "e").await;
    }
}

#[tokio::test]
async fn claim_holds_ownership_until_resign_ownership_or_drop() {
    let (locker, _, clock) = manual_locker();
    let mine = locker.election("o").label("pod-1");
    let theirs = locker.election("o").label("pod-2");
    assert!(!mine.is_owner() && mine.owner().await.unwrap().is_none());

    assert!(mine.claim().await.unwrap());
    assert!(mine.claim().await.unwrap(), "the owner can claim again");
    assert!(!theirs.claim().await.unwrap());
    assert!(mine.is_owner() && mine.clone().is_owner() && !theirs.is_owner());
    assert_eq!(theirs.owner().await.unwrap().unwrap().label(), Some("pod-1"));

    clock.advance(secs(600)).await;
    assert!(mine.is_owner(), "ownership is renewed");

    let term = mine.owner_term().unwrap();
    assert!(!theirs.resign_ownership().await.unwrap());
    assert!(mine.is_owner());

    assert!(mine.resign_ownership().await.unwrap());
    assert!(!mine.resign_ownership().await.unwrap(), "already resigned");
    assert!(!mine.is_owner() && mine.owner_term().is_none());

    assert!(theirs.claim().await.unwrap());
    assert!(theirs.owner_term().unwrap() > term);

    drop(theirs);
    clock.advance(secs(31)).await;
    assert_free(&locker, "o").await;
}

#[tokio::test]
async fn relabelled_clones_do_not_share_ownership() {
    let (locker, _, _clock) = manual_locker();
    let template = locker.election("o");
    let one = template.clone().label("w1");
    let other = template.clone().label("w2");

    assert!(one.claim().await.unwrap());
    assert!(!other.claim().await.unwrap() && !other.is_owner() && !template.is_owner());
}

#[tokio::test]
async fn partitioned_owner_loses_ownership_before_a_takeover() {
    let ([(one, faults), (other, _)], clock) = two_processes();
    let one = one.election("o").ttl(secs(10));
    let other = other.election("o");
    assert!(one.claim().await.unwrap());

    faults.drop_requests(true);
    for _ in 0..200 {
        clock.advance(ms(100)).await;
        let taken_over = other.claim().await.unwrap();
        assert!(!(one.is_owner() && taken_over), "two owners");
    }
    assert!(other.is_owner() && !one.is_owner());

    faults.drop_requests(false);
    clock.advance(secs(1)).await;
    assert!(!one.claim().await.unwrap());

    assert!(other.resign_ownership().await.unwrap());
    assert!(one.claim().await.unwrap(), "lost ownership can be claimed again");
}

#[tokio::test]
async fn concurrent_claims_of_one_election_both_succeed() {
    let (locker, faults, _clock) = manual_locker();
    faults.yields.store(3, Ordering::SeqCst);
    let election = locker.election("o");

    let (one, other) = futures::join!(election.claim(), election.claim());
    assert!(one.unwrap() && other.unwrap());
}

#[tokio::test]
async fn observer_does_not_keep_ownership_alive() {
    let (locker, _, clock) = manual_locker();
    let election = locker.election("o");
    let _changes = election.observe();
    assert!(election.claim().await.unwrap());

    drop(election);
    clock.advance(secs(31)).await;
    assert_free(&locker, "o").await;
}

#[tokio::test]
async fn claim_replaces_its_own_lease_after_lost_renewal_responses() {
    let ([(one, faults), _], clock) = two_processes();
    let election = one.election("o").ttl(secs(10));
    assert!(election.claim().await.unwrap());

    faults.drop_responses(true);
    clock.advance(secs(11)).await;
    faults.drop_responses(false);
    assert!(!election.is_owner() && one.is_locked("o").await.unwrap());

    assert!(election.claim().await.unwrap(), "its own old lease must not block the claim");
}
