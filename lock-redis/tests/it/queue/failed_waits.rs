//! How a wait ends without a grant, and what it needs while it lasts.

use std::time::Duration;

use leasehold::{
    Effect, ErrorKind, Extension, LockBackend, Release,
    backend::{Acquire, AcquireRequest},
};

use super::{
    BEFORE_POLL, expect_released, hold, push_only_config, subscribe_to_grants, timed, two_processes,
};
use crate::support::{
    self, RedisServer, defaults, exclusive, key, process::Process, server::until, shared, ttl_ms,
};

#[test]
fn at_the_deadline_a_wait_holds_nothing_and_waits_no_more() {
    let (_server, holder, waiter) = two_processes(push_only_config);
    let first = hold(&holder, "k");
    let next = exclusive("k");
    let waiting = waiter.spawn_acquire(&next, Duration::from_millis(200));
    let (ended, took) = timed(&waiter, || waiter.join(waiting));
    assert!(matches!(ended, Ok(Acquire::TimedOut(_))));
    assert!(took >= Duration::from_millis(190) && took < BEFORE_POLL, "{took:?}");
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!((state.leases.len(), state.waiters.len()), (1, 0));
    expect_released(&holder, &first);
    let error = waiter.run(waiter.backend.try_acquire(&next)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::IdReused);
}

#[test]
fn a_deadline_that_the_server_does_not_answer_is_unknown_and_cleaned_up_later() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let first = hold(&holder, "k");
    let next = exclusive("k");
    let waiting = waiter.spawn_acquire(&next, Duration::from_secs(50));
    until("it stands in the queue", || {
        waiter.run_for(Duration::from_millis(5));
        !holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
    });
    server.pause();
    let error = waiter.run(async {
        // Time jumps from one limit to the next, up to the deadline.
        tokio::time::pause();
        let ended = waiting.await.unwrap();
        tokio::time::resume();
        ended.unwrap_err()
    });
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    server.resume();
    until("not even its ticket is left", || {
        waiter.run_for(Duration::from_millis(5));
        server.command(&["HLEN", "lh:{k}:w"]).int() == 0
    });
    expect_released(&holder, &first);
    assert!(!holder.run(holder.backend.inspect(&key("k"))).unwrap().is_locked());
}

#[test]
fn two_hundred_waiters_hold_no_connection_and_delay_nobody() {
    let server = RedisServer::start();
    let process = Process::start(push_only_config(&server).lanes(4));
    let first = hold(&process, "k");
    let waiting: Vec<_> = (0..200)
        .map(|_| process.spawn_acquire(&exclusive("k"), Duration::from_secs(120)))
        .collect();
    until("all stand in the queue", || {
        process.run(process.backend.inspect(&key("k"))).unwrap().waiters.len() == 200
    });
    let clients = server.info("clients", "connected_clients").unwrap();
    // Four lanes, the subscription, and this test's own question.
    assert_eq!(clients, "6");
    let (_done, took) = timed(&process, || {
        let extended =
            process.run(process.backend.extend(&key("k"), first.id(), support::long_ttl()));
        assert_eq!(extended.unwrap(), Extension::Extended);
        let other = hold(&process, "other");
        expect_released(&process, &other);
    });
    assert!(took < BEFORE_POLL, "{took:?}");
    for each in &waiting {
        each.abort();
    }
    until("all have left", || {
        process.run_for(Duration::from_millis(5));
        let state = process.run(process.backend.inspect(&key("k"))).unwrap();
        state.waiters.is_empty()
    });
    expect_released(&process, &first);
    assert_eq!(server.command(&["EXISTS", "lh:{k}:w"]).int(), 0);
}

#[test]
fn a_wait_under_an_id_that_is_somebodys_touches_nothing() {
    let (_server, holder, other) = two_processes(push_only_config);
    let first = hold(&holder, "k");
    let twin = AcquireRequest::new(key("k"), first.id(), support::long_ttl())
        .with_mode(shared("k", 1, 2).mode(), 1)
        .unwrap();
    let waiting = other.spawn_acquire(&twin, BEFORE_POLL);
    assert_eq!(other.join(waiting).unwrap_err().kind(), ErrorKind::IdReused);
    other.run_for(Duration::from_millis(100));
    let extended = holder.run(holder.backend.extend(&key("k"), first.id(), ttl_ms(1)));
    assert_eq!(extended.unwrap(), Extension::Extended);
}

#[test]
fn waiters_outlive_a_restart_of_the_server() {
    let (mut server, holder, waiter) = two_processes(|server| defaults(server.url()));
    let first = hold(&holder, "k");
    let next = exclusive("k");
    let waiting = waiter.enqueue(&next, 0);
    server.restart_with_data();
    until("the holder reaches it again", || holder.run(holder.backend.inspect(&key("k"))).is_ok());
    let released = holder.run(holder.backend.release(&key("k"), first.id())).unwrap();
    assert_eq!(released, Release::Released);
    waiter.wait_for_grant(waiting);
    assert!(waiter.run(waiter.backend.inspect(&key("k"))).unwrap().is_locked());
}

#[test]
fn every_structure_of_a_queue_expires() {
    let (server, holder, waiter) = two_processes(push_only_config);
    hold(&holder, "k");
    let _waiting = waiter.enqueue(&exclusive("k"), 0);
    let _waiting = waiter.enqueue(&shared("k", 1, 5), 1);
    for name in server.names() {
        let left = server.command(&["PTTL", &name]).int();
        assert!(left > 23 * 3_600 * 1_000, "{name} has {left} ms");
    }
    assert!(server.names().contains(&"lh:{k}:w".to_owned()));
}

#[test]
fn a_queued_limit_binds_those_who_come_later() {
    let (_server, holder, waiter) = two_processes(push_only_config);
    hold(&holder, "k");
    let _waiting = waiter.enqueue(&shared("k", 1, 5), 0);
    let error = holder.run(holder.backend.try_acquire(&shared("k", 1, 6))).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::LimitMismatch);
}

#[test]
fn a_minimum_hold_does_not_outlast_a_wait_that_was_dropped_before_it_heard() {
    let (_server, holder, waiter) = two_processes(push_only_config);
    subscribe_to_grants(&waiter, &holder);
    let first = hold(&holder, "k");
    let next = exclusive("k").with_min_hold(Duration::from_secs(50)).unwrap();
    let (backend, key) = (&waiter.backend, key("k"));
    let deadline = backend.runtime().now() + Duration::from_secs(60);
    let mut wait = Box::pin(backend.acquire(&next, deadline));
    waiter.run(async {
        assert!(futures::poll!(&mut wait).is_pending());
        // Answers come in order: after this one's it knows that it waits.
        while backend.inspect(&key).await.unwrap().waiters.is_empty() {}
        assert!(futures::poll!(&mut wait).is_pending());
    });
    expect_released(&holder, &first);
    assert!(holder.run(holder.backend.inspect(&key)).unwrap().is_locked());
    waiter.run(async {
        drop(wait);
        // Before the backend's own cleaning up.
        backend.release(&key, next.id()).await.unwrap();
    });
    assert!(!holder.run(holder.backend.inspect(&key)).unwrap().is_locked());
}

/// One that waits on while many come and go: no script may walk over the places of all who left.
#[test]
fn places_that_were_left_are_used_again() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let held = hold(&holder, "k");
    let first = waiter.enqueue(&exclusive("k"), 0);
    let backend = &holder.backend;
    subscribe_to_grants(&holder, &waiter);
    holder.run(async {
        for _ in 0..300 {
            let deadline = backend.runtime().now() + Duration::from_secs(20);
            let (request, next) = (exclusive("k"), exclusive("k"));
            let mut waits = [&request, &next].map(|it| backend.acquire(it, deadline));
            while backend.inspect(&key("k")).await.unwrap().waiters.len() < 3 {
                for wait in &mut waits {
                    assert!(futures::poll!(wait).is_pending());
                }
            }
            drop(waits);
            while backend.inspect(&key("k")).await.unwrap().waiters.len() > 1 {}
        }
    });
    let record = server.command(&["GET", "lh:{k}"]).text();
    let places = record.split(' ').find_map(|word| word.split_once('q')).unwrap().1;
    let places: Vec<u64> = places.split('.').map(|it| it.parse().unwrap()).collect();
    assert!(places[1] - places[0] < 80, "{record}");
    expect_released(&holder, &held);
    waiter.wait_for_grant(first);
}
