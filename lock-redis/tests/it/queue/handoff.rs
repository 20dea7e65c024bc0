//! Who is granted, by whom, and who is passed over.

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

/// How many scripts it takes to release a key and to hand it to its waiter.
fn scripts_of_a_handoff(server: &RedisServer, holder: &Process, waiter: &Process) -> u64 {
    let (first, next) = (hold(holder, "k"), exclusive("k"));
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
fn the_release_makes_a_waiter_of_its_process_the_owner_without_another_command() {
    let (server, process, _other) = two_processes(push_only_config);
    assert_eq!(scripts_of_a_handoff(&server, &process, &process), 1);
}

#[test]
fn a_waiter_of_another_process_takes_its_offer_with_one_command() {
    let (server, holder, waiter) = two_processes(push_only_config);
    assert_eq!(scripts_of_a_handoff(&server, &holder, &waiter), 2);
}

#[test]
fn a_newcomer_never_takes_a_key_that_ran_out_while_somebody_waits() {
    let (server, holder, waiter) =
        two_processes(|server| push_only_config(server).script_clock(CLOCK_WITH_OFFSET));
    let short = AcquireRequest::new(key("k"), id(), ttl_ms(20_000));
    holder.run(expect_granted(&*holder.backend, &short));
    let next = exclusive("k");
    let waiting = waiter.enqueue(&next, 0);
    // The holder's extension keeps the mark that somebody waits.
    let extended = holder.run(holder.backend.extend(&key("k"), short.id(), ttl_ms(25_000)));
    assert_eq!(extended.unwrap(), Extension::Extended);
    set_clock_offset(&server, Duration::from_secs(30));
    holder.run(expect_held(&*holder.backend, &exclusive("k")));
    waiter.wait_for_grant(waiting);
}

#[test]
fn a_waiter_whose_process_is_gone_is_passed_over_but_keeps_its_place() {
    let (server, holder, gone) = two_processes(push_only_config);
    let first = hold(&holder, "k");
    let lost = exclusive("k");
    let _waiting = gone.enqueue(&lost, 0);
    // The next one listens only after the other's connection was cut: that process stands still,
    // and stays away.
    server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    let next = exclusive("k");
    let waiting = holder.enqueue(&next, 1);
    expect_released(&holder, &first);
    let (_grant, took) = timed(&holder, || holder.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!(state.waiters.len(), 1, "its ticket is good still");
}

#[test]
fn a_waiter_that_is_passed_over_costs_later_handovers_no_more_than_the_first() {
    let (server, holder, gone) = two_processes(push_only_config);
    let mut held = hold(&holder, "k");
    let _waiting = gone.enqueue(&exclusive("k"), 0);
    server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    let mut looks = Vec::new();
    for _ in 0..20 {
        let next = exclusive("k");
        let waiting = holder.enqueue(&next, 1);
        server.command(&["CONFIG", "RESETSTAT"]);
        expect_released(&holder, &held);
        looks.push(server.calls("hget"));
        holder.wait_for_grant(waiting);
        held = next;
    }
    assert_eq!(looks.first(), looks.last(), "{looks:?}");
}

#[test]
fn a_queue_that_is_gone_from_the_server_keeps_nobody_out() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let first = hold(&holder, "k");
    let _waiting = waiter.enqueue(&exclusive("k"), 0);
    server.command(&["DEL", "lh:{k}:w"]);
    expect_released(&holder, &first);
    hold(&holder, "k");
}

#[test]
fn one_that_asks_again_with_another_ttl_is_told_what_it_has() {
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
fn a_record_outlives_a_lease_longer_than_the_retention_that_was_handed_on() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let day = 24 * 60 * 60 * 1_000;
    let first = hold(&holder, "k");
    let next = AcquireRequest::new(key("k"), id(), ttl_ms(day + 600_000));
    let _waiting = waiter.enqueue(&next, 0);
    // As little as a record in use ever has left.
    server.command(&["PEXPIRE", "lh:{k}", &(day + 1_000).to_string()]);
    expect_released(&holder, &first);
    let lease = holder.run(holder.backend.inspect(&key("k"))).unwrap().leases[0].remaining;
    let record = server.command(&["PTTL", "lh:{k}"]).int();
    assert!(u128::try_from(record).unwrap() > lease.as_millis(), "{record} ms, {lease:?}");
}

#[test]
fn a_waiter_whose_ticket_ended_is_never_granted() {
    let (server, holder, dead) =
        two_processes(|server| push_only_config(server).script_clock(CLOCK_WITH_OFFSET));
    let first = hold(&holder, "k");
    let lost = exclusive("k");
    // No ticket outlasts the deadline.
    let _waiting = dead.spawn_acquire(&lost, Duration::from_secs(20));
    until("it stands in the queue", || {
        dead.run_for(Duration::from_millis(5));
        !holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
    });
    let next = exclusive("k");
    let waiting = holder.enqueue(&next, 1);
    set_clock_offset(&server, Duration::from_secs(30));
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!(state.waiters.len(), 1, "the dead one no longer waits");
    expect_released(&holder, &first);
    holder.wait_for_grant(waiting);
    assert_eq!(server.command(&["HLEN", "lh:{k}:w"]).int(), 0);
}

#[test]
fn a_process_that_stands_still_delays_the_next_by_no_more_than_its_ttl() {
    // The next one looks by itself every 4 s.
    let (_server, holder, still) =
        two_processes(|server| without_recovery(server).ticket_ttl(Duration::from_secs(12)));
    let first = hold(&holder, "k");
    let lost = AcquireRequest::new(key("k"), id(), ttl_ms(300));
    let _waiting = still.enqueue(&lost, 0);
    let waiting = holder.enqueue(&exclusive("k"), 1);
    expect_released(&holder, &first);
    let (_grant, took) = timed(&holder, || holder.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
}

#[test]
fn when_nobody_ahead_hears_the_one_that_asks_takes_the_grant() {
    let (server, holder, gone) = two_processes(push_only_config);
    // It listens already: its first call with a ticket is the one that must be granted.
    subscribe_to_grants(&holder, &gone);
    let first = hold(&holder, "k");
    let _waiting = gone.enqueue(&exclusive("k"), 0);
    server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    until("it listens again", || {
        holder.run_for(Duration::from_millis(5));
        server.command(&["PUBSUB", "CHANNELS", "lh:process:*"]).list().len() == 1
    });
    expect_released(&holder, &first);
    assert!(!holder.run(holder.backend.inspect(&key("k"))).unwrap().is_locked());
    // A try may not pass by the one that waits; one that waits itself may, since it hears its own
    // answer.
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
fn one_script_grants_no_more_than_64_and_the_rest_follow() {
    let (_server, holder, readers) = two_processes(push_only_config);
    subscribe_to_grants(&readers, &holder);
    let first = hold(&holder, "k");
    let mut waiting = Vec::new();
    for _ in 0..150 {
        waiting.push(readers.spawn_acquire(&shared("k", 1, 0), Duration::from_secs(60)));
    }
    until("all stand in the queue", || {
        readers.run_for(Duration::from_millis(5));
        holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.len() == 150
    });
    expect_released(&holder, &first);
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!((state.leases.len(), state.waiters.len()), (64, 86));
    let (_all, took) = timed(&readers, || {
        for each in waiting {
            readers.wait_for_grant(each);
        }
    });
    assert!(took < BEFORE_POLL, "{took:?}");
}

#[test]
fn one_script_takes_out_no_more_than_2000_who_are_gone_and_the_last_goes_on() {
    let config = |server: &_| push_only_config(server).script_clock(CLOCK_WITH_OFFSET);
    let (server, holder, dead) = two_processes(config);
    // Stands still while the holder releases: else it could ask again before anybody has looked.
    let waiter = Process::start(config(&server));
    subscribe_to_grants(&waiter, &holder);
    let first = AcquireRequest::new(key("k"), id(), ttl_ms(600_000));
    holder.run(expect_granted(&*holder.backend, &first));
    let places = || server.command(&["HLEN", "lh:{k}:w"]).int() / 2;
    for all in [667, 1_334, 2_001] {
        for _ in 0..667 {
            dead.spawn_acquire(&exclusive("k"), Duration::from_secs(600));
        }
        until("they stand in the queue", || {
            dead.run_for(Duration::from_millis(50));
            places() == all
        });
    }
    set_clock_offset(&server, Duration::from_secs(100));
    let waiting = waiter.enqueue(&exclusive("k"), 0);
    expect_released(&holder, &first);
    assert_eq!(places(), 2, "one that is gone, and the one that waits");
    assert!(!holder.run(holder.backend.inspect(&key("k"))).unwrap().is_locked());
    let (_grant, took) = timed(&waiter, || waiter.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
}

#[test]
fn a_try_of_an_id_that_waits_is_judged_at_its_place_and_keeps_it() {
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
    let again = holder.run(holder.backend.try_acquire(&next)).unwrap();
    assert!(matches!(again, TryAcquire::Granted(_)));
}
