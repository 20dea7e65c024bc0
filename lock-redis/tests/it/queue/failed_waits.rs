//! Tests waits that time out, fail or are cancelled, and the resources that a wait uses.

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
fn timed_out_wait_leaves_the_queue_and_retires_its_id() {
    let (_server, holder, waiter) = two_processes(push_only_config);
    let first = hold(&holder, "k");

    let next = exclusive("k");
    let waiting = waiter.spawn_acquire(&next, Duration::from_millis(200));
    let (outcome, took) = timed(&waiter, || waiter.join(waiting));
    assert!(matches!(outcome, Ok(Acquire::TimedOut(_))));
    assert!(took >= Duration::from_millis(190) && took < BEFORE_POLL, "{took:?}");

    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!((state.leases.len(), state.waiters.len()), (1, 0));

    expect_released(&holder, &first);
    let error = waiter.run(waiter.backend.try_acquire(&next)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::IdReused);
}

#[test]
fn timeout_on_a_paused_server_has_unknown_effect_and_is_cleaned_up() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let first = hold(&holder, "k");
    let next = exclusive("k");
    let waiting = waiter.spawn_acquire(&next, Duration::from_secs(50));
    until("the waiter is queued", || {
        waiter.run_for(Duration::from_millis(5));
        !holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
    });

    server.pause();
    let error = waiter.run(async {
        // Tokio's clock skips from one timeout to the next, until the deadline.
        tokio::time::pause();
        let result = waiting.await.unwrap();
        tokio::time::resume();
        result.unwrap_err()
    });
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));

    server.resume();
    until("the ticket is removed", || {
        waiter.run_for(Duration::from_millis(5));
        server.command(&["HLEN", "lh:{k}:w"]).int() == 0
    });

    expect_released(&holder, &first);
    assert!(!holder.run(holder.backend.inspect(&key("k"))).unwrap().is_locked());
}

#[test]
fn waiters_need_no_connections_and_do_not_block_other_calls() {
    let server = RedisServer::start();
    let process = Process::start(push_only_config(&server).lanes(4));
    let first = hold(&process, "k");

    let waiting: Vec<_> = (0..200)
        .map(|_| process.spawn_acquire(&exclusive("k"), Duration::from_secs(120)))
        .collect();
    until("all waiters are queued", || {
        process.run(process.backend.inspect(&key("k"))).unwrap().waiters.len() == 200
    });

    let clients = server.info("clients", "connected_clients").unwrap();
    // Four lanes, the subscription, and the connection of this `INFO`.
    assert_eq!(clients, "6");

    let (_done, took) = timed(&process, || {
        let extended =
            process.run(process.backend.extend(&key("k"), first.id(), support::long_ttl()));
        assert_eq!(extended.unwrap(), Extension::Extended);
        let other = hold(&process, "other");
        expect_released(&process, &other);
    });
    assert!(took < BEFORE_POLL, "{took:?}");

    for task in &waiting {
        task.abort();
    }
    until("the queue is empty", || {
        process.run_for(Duration::from_millis(5));
        let state = process.run(process.backend.inspect(&key("k"))).unwrap();
        state.waiters.is_empty()
    });

    expect_released(&process, &first);
    assert_eq!(server.command(&["EXISTS", "lh:{k}:w"]).int(), 0);
}

#[test]
fn wait_with_a_reused_id_leaves_the_original_lease_intact() {
    let (_server, holder, other) = two_processes(push_only_config);
    let first = hold(&holder, "k");

    let same_id = AcquireRequest::new(key("k"), first.id(), support::long_ttl())
        .with_mode(shared("k", 1, 2).mode(), 1)
        .unwrap();
    let waiting = other.spawn_acquire(&same_id, BEFORE_POLL);
    assert_eq!(other.join(waiting).unwrap_err().kind(), ErrorKind::IdReused);

    other.run_for(Duration::from_millis(100));
    let extended = holder.run(holder.backend.extend(&key("k"), first.id(), ttl_ms(1)));
    assert_eq!(extended.unwrap(), Extension::Extended);
}

#[test]
fn waiter_survives_a_server_restart() {
    let (mut server, holder, waiter) = two_processes(|server| defaults(server.url()));
    let first = hold(&holder, "k");
    let next = exclusive("k");
    let waiting = waiter.enqueue(&next, 0);

    server.restart_with_data();
    until("the holder reconnects", || holder.run(holder.backend.inspect(&key("k"))).is_ok());

    let released = holder.run(holder.backend.release(&key("k"), first.id())).unwrap();
    assert_eq!(released, Release::Released);
    waiter.wait_for_grant(waiting);
    assert!(waiter.run(waiter.backend.inspect(&key("k"))).unwrap().is_locked());
}

#[test]
fn every_redis_key_of_a_queue_has_a_ttl() {
    let (server, holder, waiter) = two_processes(push_only_config);
    hold(&holder, "k");
    let _waiting = waiter.enqueue(&exclusive("k"), 0);
    let _waiting = waiter.enqueue(&shared("k", 1, 5), 1);

    for name in server.names() {
        let pttl = server.command(&["PTTL", &name]).int();
        assert!(pttl > 23 * 3_600 * 1_000, "{name} has {pttl} ms");
    }
    assert!(server.names().contains(&"lh:{k}:w".to_owned()));
}

#[test]
fn queued_waiters_limit_rejects_a_different_limit() {
    let (_server, holder, waiter) = two_processes(push_only_config);
    hold(&holder, "k");
    let _waiting = waiter.enqueue(&shared("k", 1, 5), 0);

    let error = holder.run(holder.backend.try_acquire(&shared("k", 1, 6))).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::LimitMismatch);
}

#[test]
fn min_hold_does_not_apply_if_the_wait_is_dropped_after_handoff() {
    let (_server, holder, waiter) = two_processes(push_only_config);
    subscribe_to_grants(&waiter, &holder);
    let first = hold(&holder, "k");
    let next = exclusive("k").with_min_hold(Duration::from_secs(50)).unwrap();

    let backend = &waiter.backend;
    let key = key("k");
    let deadline = backend.runtime().now() + Duration::from_secs(60);
    let mut wait = Box::pin(backend.acquire(&next, deadline));
    waiter.run(async {
        assert!(futures::poll!(&mut wait).is_pending());
        // Responses arrive in order, so after this one the wait knows that it is queued.
        while backend.inspect(&key).await.unwrap().waiters.is_empty() {}
        assert!(futures::poll!(&mut wait).is_pending());
    });

    expect_released(&holder, &first);
    assert!(holder.run(holder.backend.inspect(&key)).unwrap().is_locked());

    waiter.run(async {
        drop(wait);
        // This release runs before the backend's own cleanup.
        backend.release(&key, next.id()).await.unwrap();
    });
    assert!(!holder.run(holder.backend.inspect(&key)).unwrap().is_locked());
}

/// One waiter stays while many others cancel. Scripts must not have to scan all their positions.
#[test]
fn queue_positions_of_cancelled_waiters_are_reused() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let held = hold(&holder, "k");
    let first = waiter.enqueue(&exclusive("k"), 0);
    let backend = &holder.backend;
    subscribe_to_grants(&holder, &waiter);

    holder.run(async {
        for _ in 0..300 {
            let deadline = backend.runtime().now() + Duration::from_secs(20);
            let request = exclusive("k");
            let next = exclusive("k");
            let mut waits = [&request, &next].map(|request| backend.acquire(request, deadline));
            while backend.inspect(&key("k")).await.unwrap().waiters.len() < 3 {
                for wait in &mut waits {
                    assert!(futures::poll!(wait).is_pending());
                }
            }
            drop(waits);
            while backend.inspect(&key("k")).await.unwrap().waiters.len() > 1 {}
        }
    });

    // The record stores the range of queue positions in use.
    let record = server.command(&["GET", "lh:{k}"]).text();
    let positions = record.split(' ').find_map(|field| field.split_once('q')).unwrap().1;
    let positions: Vec<u64> = positions.split('.').map(|number| number.parse().unwrap()).collect();
    assert!(positions[1] - positions[0] < 80, "{record}");

    expect_released(&holder, &held);
    waiter.wait_for_grant(first);
}
