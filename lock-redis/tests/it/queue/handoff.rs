//! Tests which waiter is granted a freed key, which waiters are skipped, and what a handoff costs.

use std::time::Duration;

use leasehold::{
    ContentionReason, Extension, LockBackend,
    backend::{AcquireRequest, TryAcquire},
};

use super::{
    BEFORE_POLL, expect_released, hold, push_only_config, subscribe_to_grants, timed, two_processes,
};
use crate::support::{
    CLOCK_WITH_OFFSET, RedisServer, exclusive, expect_granted, expect_held, id, key,
    process::Process, server::until, set_clock_offset, shared, ttl_ms, without_recovery,
};

/// Releases a key to a waiter, asserts the grant, and returns how many script calls that took.
fn count_handoff_scripts(server: &RedisServer, holder: &Process, waiter: &Process) -> u64 {
    let first = hold(holder, "k");
    let next = exclusive("k");
    let waiting = waiter.enqueue(&next, 0);

    server.command(&["CONFIG", "RESETSTAT"]);
    expect_released(holder, &first);
    let (grant, took) = timed(waiter, || waiter.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
    let scripts = server.calls("eval") + server.calls("evalsha");
    assert_eq!(server.calls("publish"), 1);

    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!((state.leases.len(), state.waiters.len()), (1, 0));
    assert_eq!((grant.token, grant.ttl), (state.leases[0].token, next.ttl()));
    scripts
}

#[test]
fn handoff_within_a_process_takes_one_script() {
    let (server, process, _other) = two_processes(push_only_config);
    assert_eq!(count_handoff_scripts(&server, &process, &process), 1);
}

#[test]
fn handoff_to_another_process_takes_two_scripts() {
    let (server, holder, waiter) = two_processes(push_only_config);
    assert_eq!(count_handoff_scripts(&server, &holder, &waiter), 2);
}

#[test]
fn newcomer_cannot_take_an_expired_key_that_has_a_waiter() {
    let (server, holder, waiter) =
        two_processes(|server| push_only_config(server).script_clock(CLOCK_WITH_OFFSET));
    let short = AcquireRequest::new(key("k"), id(), ttl_ms(20_000));
    holder.run(expect_granted(&*holder.backend, &short));
    let next = exclusive("k");
    let waiting = waiter.enqueue(&next, 0);

    // `extend` must preserve the record's marker for waiters.
    let extended = holder.run(holder.backend.extend(&key("k"), short.id(), ttl_ms(25_000)));
    assert_eq!(extended.unwrap(), Extension::Extended);

    set_clock_offset(&server, Duration::from_secs(30));
    holder.run(expect_held(&*holder.backend, &exclusive("k")));
    waiter.wait_for_grant(waiting);
}

#[test]
fn unsubscribed_waiter_is_skipped_but_stays_queued() {
    let (server, holder, unreachable) = two_processes(push_only_config);
    let first = hold(&holder, "k");
    let skipped = exclusive("k");
    let _waiting = unreachable.enqueue(&skipped, 0);

    // The first waiter is paused, so it can't resubscribe. The next one subscribes afterwards.
    server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    let next = exclusive("k");
    let waiting = holder.enqueue(&next, 1);

    expect_released(&holder, &first);
    let (_grant, took) = timed(&holder, || holder.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!(state.waiters.len(), 1, "the skipped waiter's ticket is still valid");
}

#[test]
fn skipped_waiter_does_not_make_later_handoffs_more_expensive() {
    let (server, holder, unreachable) = two_processes(push_only_config);
    let mut held = hold(&holder, "k");
    let _waiting = unreachable.enqueue(&exclusive("k"), 0);
    server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);

    let mut reads = Vec::new();
    for _ in 0..20 {
        let next = exclusive("k");
        let waiting = holder.enqueue(&next, 1);
        server.command(&["CONFIG", "RESETSTAT"]);
        expect_released(&holder, &held);
        reads.push(server.calls("hget"));
        holder.wait_for_grant(waiting);
        held = next;
    }

    assert_eq!(reads.first(), reads.last(), "{reads:?}");
}

#[test]
fn deleted_queue_does_not_block_the_key() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let first = hold(&holder, "k");
    let _waiting = waiter.enqueue(&exclusive("k"), 0);

    server.command(&["DEL", "lh:{k}:w"]);
    expect_released(&holder, &first);
    hold(&holder, "k");
}

#[test]
fn retry_with_a_different_ttl_returns_the_queued_ttl() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let first = hold(&holder, "k");
    let next = AcquireRequest::new(key("k"), id(), ttl_ms(5_000));
    let _waiting = waiter.enqueue(&next, 0);

    server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    expect_released(&holder, &first);

    let longer = AcquireRequest::new(key("k"), next.id(), ttl_ms(20_000));
    assert_eq!(holder.run(expect_granted(&*holder.backend, &longer)).ttl, next.ttl());
}

#[test]
fn record_outlives_a_handed_off_lease_longer_than_its_default_ttl() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let day = 24 * 60 * 60 * 1_000;
    let first = hold(&holder, "k");
    let next = AcquireRequest::new(key("k"), id(), ttl_ms(day + 600_000));
    let _waiting = waiter.enqueue(&next, 0);

    // This is the shortest TTL that a record in use can have.
    server.command(&["PEXPIRE", "lh:{k}", &(day + 1_000).to_string()]);
    expect_released(&holder, &first);

    let lease = holder.run(holder.backend.inspect(&key("k"))).unwrap().leases[0].remaining;
    let record = server.command(&["PTTL", "lh:{k}"]).int();
    assert!(u128::try_from(record).unwrap() > lease.as_millis(), "{record} ms, {lease:?}");
}

#[test]
fn waiter_with_an_expired_ticket_is_never_granted() {
    let (server, holder, dead) =
        two_processes(|server| push_only_config(server).script_clock(CLOCK_WITH_OFFSET));
    let first = hold(&holder, "k");

    let expiring = exclusive("k");
    // A ticket expires no later than its waiter's deadline.
    let _waiting = dead.spawn_acquire(&expiring, Duration::from_secs(20));
    until("the waiter is queued", || {
        dead.run_for(Duration::from_millis(5));
        !holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
    });
    let next = exclusive("k");
    let waiting = holder.enqueue(&next, 1);

    set_clock_offset(&server, Duration::from_secs(30));
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!(state.waiters.len(), 1, "the expired ticket must not count");

    expect_released(&holder, &first);
    holder.wait_for_grant(waiting);
    assert_eq!(server.command(&["HLEN", "lh:{k}:w"]).int(), 0);
}

#[test]
fn paused_waiter_delays_the_next_by_at_most_its_ttl() {
    // With this ticket TTL, the next waiter polls every 4 s.
    let (_server, holder, paused) =
        two_processes(|server| without_recovery(server).ticket_ttl(Duration::from_secs(12)));
    let first = hold(&holder, "k");
    let short = AcquireRequest::new(key("k"), id(), ttl_ms(300));
    let _waiting = paused.enqueue(&short, 0);
    let waiting = holder.enqueue(&exclusive("k"), 1);

    expect_released(&holder, &first);
    let (_grant, took) = timed(&holder, || holder.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
}

#[test]
fn acquire_overtakes_an_unsubscribed_waiter() {
    let (server, holder, unreachable) = two_processes(push_only_config);
    // Subscribe first, so that the last acquire below must be granted by its first request.
    subscribe_to_grants(&holder, &unreachable);
    let first = hold(&holder, "k");
    let _waiting = unreachable.enqueue(&exclusive("k"), 0);

    server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    until("the client resubscribes", || {
        holder.run_for(Duration::from_millis(5));
        server.command(&["PUBSUB", "CHANNELS", "lh:process:*"]).list().len() == 1
    });

    expect_released(&holder, &first);
    assert!(!holder.run(holder.backend.inspect(&key("k"))).unwrap().is_locked());

    // `try_acquire` must not overtake the waiter. `acquire` may, because it joins the queue and
    // receives its grant in the response.
    assert_eq!(
        holder.run(expect_held(&*holder.backend, &exclusive("k"))).reason,
        ContentionReason::Queue
    );
    let next = exclusive("k");
    let (_grant, took) =
        timed(&holder, || holder.wait_for_grant(holder.spawn_acquire(&next, BEFORE_POLL * 4)));
    assert!(took < BEFORE_POLL, "{took:?}");
}

#[test]
fn one_script_grants_at_most_64_waiters_and_the_rest_follow() {
    let (_server, holder, readers) = two_processes(push_only_config);
    subscribe_to_grants(&readers, &holder);
    let first = hold(&holder, "k");

    let mut waiting = Vec::new();
    for _ in 0..150 {
        waiting.push(readers.spawn_acquire(&shared("k", 1, 0), Duration::from_secs(60)));
    }
    until("all waiters are queued", || {
        readers.run_for(Duration::from_millis(5));
        holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.len() == 150
    });

    expect_released(&holder, &first);
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!((state.leases.len(), state.waiters.len()), (64, 86));

    let (_all, took) = timed(&readers, || {
        for task in waiting {
            readers.wait_for_grant(task);
        }
    });
    assert!(took < BEFORE_POLL, "{took:?}");
}

#[test]
fn one_script_removes_at_most_2000_expired_tickets() {
    let config = |server: &_| push_only_config(server).script_clock(CLOCK_WITH_OFFSET);
    let (server, holder, dead) = two_processes(config);
    // A separate process, so that it is paused and can't poll before the assertions below.
    let waiter = Process::start(config(&server));
    subscribe_to_grants(&waiter, &holder);
    let first = AcquireRequest::new(key("k"), id(), ttl_ms(600_000));
    holder.run(expect_granted(&*holder.backend, &first));

    let queue_len = || server.command(&["HLEN", "lh:{k}:w"]).int() / 2;
    for total in [667, 1_334, 2_001] {
        for _ in 0..667 {
            dead.spawn_acquire(&exclusive("k"), Duration::from_secs(600));
        }
        until("all waiters are queued", || {
            dead.run_for(Duration::from_millis(50));
            queue_len() == total
        });
    }

    set_clock_offset(&server, Duration::from_secs(100));
    let waiting = waiter.enqueue(&exclusive("k"), 0);

    expect_released(&holder, &first);
    assert_eq!(queue_len(), 2, "one expired ticket and the live waiter");
    assert!(!holder.run(holder.backend.inspect(&key("k"))).unwrap().is_locked());

    let (_grant, took) = timed(&waiter, || waiter.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
}

#[test]
fn try_acquire_with_a_queued_id_uses_and_keeps_its_position() {
    let (_server, holder, waiter) = two_processes(push_only_config);
    let first = hold(&holder, "k");
    let next = exclusive("k");
    let _waiting = waiter.enqueue(&next, 0);
    let behind = exclusive("k");
    let _behind = waiter.enqueue(&behind, 1);

    holder.run(expect_held(&*holder.backend, &next));
    assert_eq!(holder.run(expect_held(&*holder.backend, &behind)).reason, ContentionReason::Queue);
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!(state.waiters.len(), 2);

    expect_released(&holder, &first);
    let outcome = holder.run(holder.backend.try_acquire(&next)).unwrap();
    assert!(matches!(outcome, TryAcquire::Granted(_)));
}
