//! Places of processes that are gone.

use std::time::Duration;

use leasehold::LockBackend as _;

use super::{BEFORE_POLL, expect_released, hold, push_only_config, timed, two_processes};
use crate::support::{exclusive, key, process::Process, without_recovery};

/// As many as one script looks at.
#[test]
fn a_waiter_behind_64_that_are_gone_is_granted_by_its_own_question() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let held = hold(&holder, "k");
    let crowd = Process::start(without_recovery(&server).ticket_ttl(Duration::from_secs(60)));
    for ahead in 0..64 {
        let _waits = crowd.enqueue(&exclusive("k"), ahead);
    }
    drop(crowd);
    let waiting = waiter.enqueue(&exclusive("k"), 64);
    expect_released(&holder, &held);
    server.command(&["CONFIG", "RESETSTAT"]);
    let (_grant, took) = timed(&waiter, || waiter.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
    assert!(server.calls("evalsha") < 10, "it does not ask all the time");
}

#[test]
fn a_crowd_that_is_gone_delays_nobody() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let held = hold(&holder, "k");
    for process in 0..3 {
        let crowd = Process::start(push_only_config(&server));
        for ahead in 0..50 {
            let _waits = crowd.enqueue(&exclusive("k"), process * 50 + ahead);
        }
    }
    let waiting = waiter.enqueue(&exclusive("k"), 150);
    expect_released(&holder, &held);
    // Its process stands still: the release made it the owner.
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!((state.leases.len(), state.waiters.len()), (1, 150));
    waiter.wait_for_grant(waiting);
}

/// Tools that watch a server listen to every channel.
#[test]
fn a_subscriber_to_a_pattern_does_not_keep_the_waiters_of_a_dead_process() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let mut watching = server.client();
    watching.call(&["PSUBSCRIBE", "*"]).unwrap();
    for dead in 1..=2 {
        let held = hold(&holder, "k");
        for ahead in 0..dead {
            let gone = Process::start(without_recovery(&server).ticket_ttl(Duration::from_secs(6)));
            let _waits = gone.enqueue(&exclusive("k"), ahead);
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

/// The task that sends ends before most of them, so they find no connection to leave on.
#[test]
fn an_executor_with_many_waiters_ends_at_once() {
    let (_server, holder, ending) =
        two_processes(|server| push_only_config(server).response_timeout(BEFORE_POLL));
    hold(&holder, "k");
    let _waiting: Vec<_> = (0..20).map(|ahead| ending.enqueue(&exclusive("k"), ahead)).collect();
    let ((), took) = timed(&holder, || drop(ending));
    assert!(took < BEFORE_POLL, "{took:?}");
}
