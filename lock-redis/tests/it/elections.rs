//! Tests leader elections between candidates that each have their own backend.

use std::time::Duration;

use leasehold::Locker;

use crate::support::{RedisServer, without_recovery};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

async fn connect_locker(server: &RedisServer) -> Locker {
    Locker::new(without_recovery(server).connect().await.unwrap())
}

/// Shuts the lockers down to complete their cleanup, and asserts that the keys are unused.
async fn assert_free_after_shutdown(server: &RedisServer, lockers: Vec<Locker>, keys: &[&str]) {
    for locker in lockers {
        assert!(locker.shutdown(Duration::from_secs(10)).await.is_clean());
    }

    let observer = connect_locker(server).await;
    for key in keys {
        let state = observer.inspect(*key).await.unwrap();
        assert!(state.leases.is_empty() && state.waiters.is_empty(), "{key}: {state:?}");
    }
}

#[tokio::test]
async fn resign_passes_leadership_to_the_next_candidate() {
    let server = RedisServer::start();
    let one = connect_locker(&server).await;
    let other = connect_locker(&server).await;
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
    assert_free_after_shutdown(&server, vec![one, other], &["e"]).await;
}

/// The leader's executor ends with all its tasks and connections, and never releases the lease.
#[tokio::test]
async fn crashed_leader_is_replaced_after_its_lease_expires() {
    let server = RedisServer::start();
    let follower = connect_locker(&server).await;

    let config = without_recovery(&server).runtime(leasehold::Runtime::tokio());
    let crashed = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let locker = Locker::new(config.connect().await.unwrap());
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
async fn claim_is_exclusive_and_only_the_owner_can_resign_ownership() {
    let server = RedisServer::start();
    let one = connect_locker(&server).await;
    let other = connect_locker(&server).await;
    let mine = one.election("o").label("pod-1");
    let theirs = other.election("o").label("pod-2");

    assert!(mine.claim().await.unwrap());
    assert!(!theirs.claim().await.unwrap());
    assert!(mine.is_owner() && !theirs.is_owner());
    assert_eq!(theirs.owner().await.unwrap().unwrap().label(), Some("pod-1"));

    assert!(!theirs.resign_ownership().await.unwrap());
    assert!(mine.is_owner());

    assert!(mine.resign_ownership().await.unwrap());
    assert!(theirs.claim().await.unwrap());
    assert!(!mine.is_owner());

    assert!(theirs.resign_ownership().await.unwrap());
    assert_free_after_shutdown(&server, vec![one, other], &["o"]).await;
}
