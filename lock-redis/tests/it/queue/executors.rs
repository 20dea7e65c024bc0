//! A backend that outlives the executor it was used on, as in tests that share a `static` one.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use leasehold::{Config, LockBackend, Locker, Loss};

use super::{
    BEFORE_POLL, expect_released, hold, push_only_config, subscribe_to_grants, timed,
    two_processes, wait_for_revocation_subscription,
};
use crate::support::{
    RedisServer, exclusive, key, process::Process, server::until, without_recovery,
};

#[test]
fn the_backend_listens_for_grants_again_on_a_new_executor() {
    let (_server, holder, waiter) = two_processes(push_only_config);
    subscribe_to_grants(&waiter, &holder);
    let waiter = waiter.on_a_new_executor();
    let held = hold(&holder, "k");
    let waiting = waiter.enqueue(&exclusive("k"), 0);
    expect_released(&holder, &held);
    let (_grant, took) = timed(&waiter, || waiter.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
}

#[test]
fn the_backend_listens_for_revocations_again_on_a_new_executor() {
    let (server, holder, operator) = two_processes(push_only_config);
    let locker = Locker::from_arc(Arc::clone(&holder.backend), Config::default());
    holder.run(async { drop(locker.acquire("before").await.unwrap()) });
    let holder = holder.on_a_new_executor();
    let guard = holder.run(locker.lock("k").acquire()).unwrap();
    wait_for_revocation_subscription(&holder, &server);
    assert_eq!(operator.run(locker_of(&operator.backend).revoke("k")).unwrap().leases, 1);
    let (loss, took) = timed(&holder, || holder.run(guard.lost()));
    assert_eq!(loss, Loss::Revoked);
    assert!(took < BEFORE_POLL, "{took:?}");
}

fn locker_of(
    backend: &Arc<leasehold_redis::RedisBackend>,
) -> Locker<leasehold_redis::RedisBackend> {
    Locker::from_arc(Arc::clone(backend), Config::default())
}

#[test]
fn a_dropped_wait_leaves_the_queue_all_the_same() {
    let (_server, holder, waiter) = two_processes(push_only_config);
    let _held = hold(&holder, "k");
    let waiter = waiter.on_a_new_executor();
    let waiting = waiter.enqueue(&exclusive("k"), 0);
    waiting.abort();
    until("it has left", || {
        waiter.run_for(Duration::from_millis(5));
        holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
    });
}

/// A process whose attempt to connect hangs: the server stands still.
fn connecting() -> (RedisServer, Process) {
    let server = RedisServer::start();
    let process = Process::start(without_recovery(&server).lanes(1));
    server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    // It was closed by then; the process only has to live to notice.
    process.run_for(Duration::from_millis(10));
    server.pause();
    process.run(async {
        let key = key("k");
        let connecting = process.backend.inspect(&key);
        let clock = process.backend.runtime();
        let soon = clock.now() + Duration::from_millis(100);
        let answer = leasehold::timeout_at(clock.clock(), soon, connecting).await;
        assert!(answer.is_none(), "it hangs: {answer:?}");
    });
    (server, process)
}

#[test]
fn a_caller_connects_again_if_the_attempt_ends_with_another_executor() {
    let (server, process) = connecting();
    let elsewhere = Process::start_with(Arc::clone(&process.backend));
    let backend = Arc::clone(&process.backend);
    let waiting = elsewhere.spawn(async move { backend.inspect(&key("k")).await });
    elsewhere.run_for(Duration::from_millis(50));
    drop(process);
    server.resume();
    let (state, took) = timed(&elsewhere, || elsewhere.run(waiting));
    assert!(state.unwrap().is_ok());
    assert!(took < BEFORE_POLL, "{took:?}");
}

/// It was asked for, and the executor ended before it began.
#[test]
fn an_attempt_to_connect_that_never_began_is_made_by_the_next() {
    let server = RedisServer::start();
    // Its connection ended with its first executor.
    let process = Process::start(without_recovery(&server).lanes(1)).on_a_new_executor();
    let asked = process.run(async { process.backend.inspect(&key("k")).now_or_never() });
    assert!(asked.is_none());
    let process = process.on_a_new_executor();
    let (state, took) = timed(&process, || process.run(process.backend.inspect(&key("k"))));
    assert!(state.is_ok(), "{state:?}");
    assert!(took < BEFORE_POLL, "{took:?}");
}

/// The pool counts such an attempt as on its way for ever, and would make no other.
#[test]
fn an_attempt_to_connect_that_ended_with_it_is_made_again() {
    let (server, process) = connecting();
    let process = process.on_a_new_executor();
    server.resume();
    until("it is connected", || process.run(process.backend.inspect(&key("k"))).is_ok());
}

/// Who else uses the backend gives up sooner than an attempt lasts, each time anew.
#[test]
fn an_attempt_to_connect_that_stands_still_is_made_elsewhere() {
    let server = RedisServer::start();
    let short = Duration::from_millis(500);
    let config = without_recovery(&server).response_timeout(short).connection_timeout(short);
    let process = Process::start(config.lanes(1));
    server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    // It was closed by then; the process only has to live to notice. Its attempt to connect can't
    // end.
    server.pause();
    process.run_for(Duration::from_millis(10));
    let asked = process.run(async { process.backend.inspect(&key("k")).now_or_never() });
    assert!(asked.is_none());
    server.resume();
    let elsewhere = Process::start_with(Arc::clone(&process.backend));
    until("it is connected", || {
        let clock = elsewhere.backend.runtime();
        let soon = clock.now() + Duration::from_millis(200);
        let key = key("k");
        let asking = elsewhere.backend.inspect(&key);
        let answer = elsewhere.run(leasehold::timeout_at(clock.clock(), soon, asking));
        answer.is_some_and(|answer| answer.is_ok())
    });
}

/// Operations that come together wait for a task on the connection's executor.
#[test]
fn a_connection_whose_executor_stands_still_is_replaced_after_a_group() {
    let server = RedisServer::start();
    let config =
        without_recovery(&server).client_name("ours").response_timeout(Duration::from_secs(1));
    let process = Process::start(config);
    let elsewhere = Process::start_with(Arc::clone(&process.backend));
    let (backend, [a, b]) = (&elsewhere.backend, [exclusive("a"), exclusive("b")]);
    let tries = futures::future::join(backend.try_acquire(&a), backend.try_acquire(&b));
    let (alone, in_a_group) = elsewhere.run(tries);
    assert!(alone.is_err() && in_a_group.is_err(), "{alone:?}, {in_a_group:?}");
    until("it has a second connection", || {
        // One poll begins to connect. An operation that timed out would replace the connection too.
        let _unanswered = elsewhere.run(async { backend.inspect(a.key()).now_or_never() });
        elsewhere.run_for(Duration::from_millis(2));
        server.command(&["CLIENT", "LIST"]).text().matches(" name=ours ").count() > 1
    });
}
