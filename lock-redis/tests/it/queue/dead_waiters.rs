//! Tests queue entries whose processes have died.

use std::time::Duration;

use leasehold::LockBackend as _;

use super::{BEFORE_POLL, expect_released, hold, push_only_config, timed, two_processes};
use crate::support::{exclusive, key, process::Process, without_recovery};

/// One script call makes at most 64 grants, and dead waiters must not use them up.
#[test]
fn waiter_behind_64_dead_waiters_is_granted_promptly() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let held = hold(&holder, "k");

    let crashed = Process::start(without_recovery(&server).ticket_ttl(Duration::from_secs(60)));
    for ahead in 0..64 {
        let _waiting = crashed.enqueue(&exclusive("k"), ahead);
    }
    drop(crashed);
    let waiting = waiter.enqueue(&exclusive("k"), 64);

    expect_released(&holder, &held);
    server.command(&["CONFIG", "RESETSTAT"]);
    let (_grant, took) = timed(&waiter, || waiter.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
    assert!(server.calls("evalsha") < 10, "the waiter polls too often");
}

#[test]
fn dead_waiters_do_not_delay_handoff() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let held = hold(&holder, "k");

    for process in 0..3 {
        let crashed = Process::start(push_only_config(&server));
        for ahead in 0..50 {
            let _waiting = crashed.enqueue(&exclusive("k"), process * 50 + ahead);
        }
    }
    let waiting = waiter.enqueue(&exclusive("k"), 150);

    expect_released(&holder, &held);
    // The waiter is paused, so the release itself must have made the grant.
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!((state.leases.len(), state.waiters.len()), (1, 150));
    waiter.wait_for_grant(waiting);
}

/// Monitoring tools subscribe to every channel.
#[test]
fn pattern_subscriber_does_not_keep_dead_waiters_alive() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let mut subscriber = server.client();
    subscriber.call(&["PSUBSCRIBE", "*"]).unwrap();

    for dead in 1..=2 {
        let held = hold(&holder, "k");
        for ahead in 0..dead {
            let crashed =
                Process::start(without_recovery(&server).ticket_ttl(Duration::from_secs(6)));
            let _waiting = crashed.enqueue(&exclusive("k"), ahead);
        }
        let next = exclusive("k");
        let waiting = waiter.enqueue(&next, dead);

        expect_released(&holder, &held);
        let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
        assert_eq!((state.leases.len(), state.waiters.len()), (1, dead));
        waiter.wait_for_grant(waiting);

        expect_released(&waiter, &next);
        server.command(&["DEL", "lh:{k}", "lh:{k}:w"]);
    }
}

/// The connection's task is dropped before most waiters, which then can't send their cancellations.
#[test]
fn executor_with_many_waiters_shuts_down_promptly() {
    let (_server, holder, waiter) =
        two_processes(|server| push_only_config(server).response_timeout(BEFORE_POLL));
    hold(&holder, "k");
    let _waiting: Vec<_> = (0..20).map(|ahead| waiter.enqueue(&exclusive("k"), ahead)).collect();

    let ((), took) = timed(&holder, || drop(waiter));
    assert!(took < BEFORE_POLL, "{took:?}");
}
