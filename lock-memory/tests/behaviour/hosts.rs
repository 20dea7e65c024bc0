//! Tests `new_host`, which simulates hosts that share a backend and fail independently.
#![expect(clippy::disallowed_methods, reason = "a user's code has tokio's timers")]

use std::time::Duration;

use leasehold::{ErrorKind, Locker};
use leasehold_memory::MemoryBackend;
use tokio::time::{sleep, timeout};

const TTL: Duration = Duration::from_secs(30);

fn new_host(server: &MemoryBackend) -> (MemoryBackend, Locker) {
    let host = server.new_host();
    (host.clone(), Locker::new(host))
}

#[tokio::test(start_paused = true)]
async fn another_host_takes_over_from_a_partitioned_leader() {
    let server = MemoryBackend::paused();
    let (host, locker) = new_host(&server);
    let old = locker.election("leader").campaign().await.unwrap();
    let rival = tokio::spawn(new_host(&server).1.election("leader").campaign());
    sleep(TTL * 3).await;
    assert!(!rival.is_finished());

    host.set_unreachable(true);
    let new = timeout(TTL * 2, rival).await.unwrap().unwrap().unwrap();
    assert!(new.is_leader() && !old.is_leader());

    host.set_unreachable(false);
    new.finish().await.unwrap();
    assert!(locker.election("leader").try_campaign().await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn waiter_partitioned_during_its_grant_does_not_lead_on_return() {
    let server = MemoryBackend::paused();
    let election = Locker::new(server.clone()).election("leader");
    let first = election.campaign().await.unwrap();
    let (host, locker) = new_host(&server);
    let waiter = tokio::spawn(locker.election("leader").campaign());
    sleep(TTL / 30).await;

    host.set_unreachable(true);
    first.finish().await.unwrap();
    let second = timeout(TTL * 2, election.campaign()).await.unwrap().unwrap();

    host.set_unreachable(false);
    sleep(TTL).await;
    assert!(!waiter.is_finished());

    second.finish().await.unwrap();
    assert!(timeout(TTL, waiter).await.unwrap().unwrap().unwrap().is_leader());
}

#[tokio::test(start_paused = true)]
async fn set_unreachable_and_record_calls_on_server_affect_all_hosts() {
    let server = MemoryBackend::paused();
    let (host, locker) = new_host(&server);
    server.record_calls();
    host.record_calls();

    server.set_unreachable(true);
    for locker in [locker, new_host(&host).1] {
        assert_eq!(locker.is_locked("report").await.unwrap_err().kind(), ErrorKind::Unavailable);
    }
    assert_eq!((server.calls().len(), host.calls().len()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn only_a_reachable_host_is_notified_of_a_revocation() {
    let server = MemoryBackend::paused();

    for is_partitioned in [false, true] {
        let (host, locker) = new_host(&server);
        let guard = locker.lock("report").keep_alive().await.unwrap();

        host.set_unreachable(is_partitioned);
        Locker::new(server.clone()).revoke("report").await.unwrap();
        assert_eq!(guard.is_valid(), is_partitioned);

        host.set_unreachable(false);
        timeout(TTL / 2, guard.lost()).await.unwrap();
    }
}
