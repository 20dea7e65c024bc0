//! Hosts of one backend, each with its own switches.
#![expect(clippy::disallowed_methods, reason = "a user's code has tokio's timers")]

use std::time::Duration;

use leasehold::{ErrorKind, Locker};
use leasehold_memory::MemoryBackend;
use tokio::time::{sleep, timeout};

const TTL: Duration = Duration::from_secs(30);

fn host_of(server: &MemoryBackend) -> (MemoryBackend, Locker) {
    let host = server.new_host();
    (host.clone(), Locker::new(host))
}

#[tokio::test(start_paused = true)]
async fn another_host_takes_over_from_a_leader_that_is_cut_off() {
    let server = MemoryBackend::paused();
    let (host, locker) = host_of(&server);
    let old = locker.election("leader").campaign().await.unwrap();
    let rival = tokio::spawn(host_of(&server).1.election("leader").campaign());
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
async fn a_waiter_that_was_cut_off_in_its_turn_does_not_lead_when_it_is_back() {
    let server = MemoryBackend::paused();
    let election = Locker::new(server.clone()).election("leader");
    let first = election.campaign().await.unwrap();
    let (host, locker) = host_of(&server);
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
async fn the_switches_of_the_server_hold_for_every_host() {
    let server = MemoryBackend::paused();
    let (host, locker) = host_of(&server);
    server.record_calls();
    host.record_calls();

    server.set_unreachable(true);
    for locker in [locker, host_of(&host).1] {
        assert_eq!(locker.is_locked("report").await.unwrap_err().kind(), ErrorKind::Unavailable);
    }
    assert_eq!((server.calls().len(), host.calls().len()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn only_a_host_that_is_connected_is_notified_of_a_revocation() {
    let server = MemoryBackend::paused();
    for is_cut_off in [false, true] {
        let (host, locker) = host_of(&server);
        let guard = locker.lock("report").keep_alive().await.unwrap();

        host.set_unreachable(is_cut_off);
        Locker::new(server.clone()).revoke("report").await.unwrap();
        assert_eq!(guard.is_valid(), is_cut_off);

        host.set_unreachable(false);
        timeout(TTL / 2, guard.lost()).await.unwrap();
    }
}
