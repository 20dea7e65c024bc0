//! Elections over a real server, each candidate with connections of its own.

use std::time::Duration;

use leasehold::Locker;

use crate::support::{RedisServer, without_recovery};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

async fn process(server: &RedisServer) -> Locker {
    Locker::new(without_recovery(server).connect().await.unwrap())
}

/// Ends the lockers, so that their clean-up is done, then looks at the keys.
async fn nothing_stays(server: &RedisServer, lockers: Vec<Locker>, keys: &[&str]) {
    for locker in lockers {
        assert!(locker.shutdown(Duration::from_secs(10)).await.is_clean());
    }
    let look = process(server).await;
    for key in keys {
        let state = look.inspect(*key).await.unwrap();
        assert!(state.leases.is_empty() && state.waiters.is_empty(), "{key}: {state:?}");
    }
}

#[tokio::test]
async fn a_leader_that_resigns_is_followed_by_who_campaigned_next() {
    let server = RedisServer::start();
    let (one, other) = (process(&server).await, process(&server).await);
    let leadership = one.election("e").label("one").campaign().await.unwrap();
    let campaigning = other.clone();
    let next =
        tokio::spawn(
            async move { campaigning.election("e").label("other").campaign().await.unwrap() },
        );
    while one.inspect("e").await.unwrap().waiters.is_empty() {
        tokio::task::yield_now().await;
    }
    let mut changes = one.election("e").observe_every(ms(5)).unwrap();
    let leader = changes.next().await.unwrap().unwrap();
    assert_eq!((leader.holder.label(), leader.term), (Some("one"), leadership.term()));
    let term = leadership.term();
    leadership.resign().await.unwrap();
    let next = next.await.unwrap();
    assert!(next.term() > term);
    let leader = changes.next().await.unwrap().unwrap();
    assert_eq!((leader.holder.label(), leader.term), (Some("other"), next.term()));
    next.resign().await.unwrap();
    assert_eq!(changes.next().await.unwrap(), None);
    nothing_stays(&server, vec![one, other], &["e"]).await;
}

/// The leader's process is gone with all its tasks and connections; nobody releases anything.
#[tokio::test]
async fn a_leader_that_crashed_is_followed_once_its_lease_has_run_out() {
    let server = RedisServer::start();
    let follower = process(&server).await;
    let url = without_recovery(&server).runtime(leasehold::Runtime::tokio());
    let crashed = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let locker = Locker::new(url.connect().await.unwrap());
            let leadership = locker.election("e").ttl(ms(1_500)).campaign().await.unwrap();
            let term = leadership.term();
            std::mem::forget((leadership, locker));
            term
        })
    });
    let term = crashed.join().unwrap();
    let next = follower.election("e").campaign().await.unwrap();
    assert!(next.term() > term);
}

#[tokio::test]
async fn the_owner_is_claimed_asked_for_and_cleared_by_itself_only() {
    let server = RedisServer::start();
    let (one, other) = (process(&server).await, process(&server).await);
    let (mine, theirs) = (one.election("o").label("pod-1"), other.election("o").label("pod-2"));
    assert!(mine.claim().await.unwrap());
    assert!(!theirs.claim().await.unwrap());
    assert!(mine.is_owner() && !theirs.is_owner());
    assert_eq!(theirs.owner().await.unwrap().unwrap().label(), Some("pod-1"));
    assert!(!theirs.resign_ownership().await.unwrap());
    assert!(mine.is_owner());
    assert!(mine.resign_ownership().await.unwrap());
    assert!(theirs.claim().await.unwrap());
    assert!(!mine.is_owner());
    drop((mine, theirs));
    nothing_stays(&server, vec![one, other], &["o"]).await;
}
