//! Tests a backend that outlives its executor, as a `static` backend does in a test suite.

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
fn backend_resubscribes_to_grants_on_a_new_executor() {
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
fn backend_resubscribes_to_revocations_on_a_new_executor() {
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

fn locker_of(backend: &Arc<leasehold_redis::RedisBackend>) -> Locker {
    Locker::from_arc(Arc::clone(backend), Config::default())
}

#[test]
fn cancelled_wait_leaves_the_queue_on_a_new_executor() {
    let (_server, holder, waiter) = two_processes(push_only_config);
    let _held = hold(&holder, "k");
    let waiter = waiter.on_a_new_executor();
    let waiting = waiter.enqueue(&exclusive("k"), 0);

    waiting.abort();
    until("the queue is empty", || {
        waiter.run_for(Duration::from_millis(5));
        holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
    });
}

/// Returns a paused server, and a process whose attempt to reconnect to it hangs.
fn stuck_connecting() -> (RedisServer, Process) {
    let server = RedisServer::start();
    let process = Process::start(without_recovery(&server).lanes(1));

    server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    // Let the process notice that its connection is closed.
    process.run_for(Duration::from_millis(10));

    server.pause();
    process.run(async {
        let key = key("k");
        let connecting = process.backend.inspect(&key);
        let clock = process.backend.runtime();
        let deadline = clock.now() + Duration::from_millis(100);
        let response = leasehold::timeout_at(clock.clock(), deadline, connecting).await;
        assert!(response.is_none(), "the call must hang: {response:?}");
    });
    (server, process)
}

#[test]
fn caller_reconnects_if_the_connecting_executor_is_dropped() {
    let (server, process) = stuck_connecting();
    let other = Process::start_with(Arc::clone(&process.backend));
    let backend = Arc::clone(&process.backend);
    let waiting = other.spawn(async move { backend.inspect(&key("k")).await });
    other.run_for(Duration::from_millis(50));

    drop(process);
    server.resume();
    let (state, took) = timed(&other, || other.run(waiting));
    assert!(state.unwrap().is_ok());
    assert!(took < BEFORE_POLL, "{took:?}");
}

/// The executor is dropped before it first polls the task that connects.
#[test]
fn unstarted_connection_attempt_is_made_on_the_next_executor() {
    let server = RedisServer::start();
    // Replacing the executor closes the connection.
    let process = Process::start(without_recovery(&server).lanes(1)).on_a_new_executor();
    let result = process.run(async { process.backend.inspect(&key("k")).now_or_never() });
    assert!(result.is_none());

    let process = process.on_a_new_executor();
    let (state, took) = timed(&process, || process.run(process.backend.inspect(&key("k"))));
    assert!(state.is_ok(), "{state:?}");
    assert!(took < BEFORE_POLL, "{took:?}");
}

/// The pool must not treat the attempt as in flight forever.
#[test]
fn aborted_connection_attempt_is_retried_on_the_next_executor() {
    let (server, process) = stuck_connecting();

    let process = process.on_a_new_executor();
    server.resume();
    until("the backend reconnects", || process.run(process.backend.inspect(&key("k"))).is_ok());
}

/// Each call on the second executor is cancelled sooner than a connection attempt times out.
#[test]
fn connection_attempt_on_a_paused_executor_is_retried_on_another() {
    let server = RedisServer::start();
    let timeout = Duration::from_millis(500);
    let config = without_recovery(&server).response_timeout(timeout).connection_timeout(timeout);
    let process = Process::start(config.lanes(1));

    server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    // The process notices the closed connection, but can't reconnect while the server is paused.
    server.pause();
    process.run_for(Duration::from_millis(10));
    let result = process.run(async { process.backend.inspect(&key("k")).now_or_never() });
    assert!(result.is_none());
    server.resume();

    let other = Process::start_with(Arc::clone(&process.backend));
    until("the backend reconnects", || {
        let clock = other.backend.runtime();
        let deadline = clock.now() + Duration::from_millis(200);
        let key = key("k");
        let inspecting = other.backend.inspect(&key);
        let response = other.run(leasehold::timeout_at(clock.clock(), deadline, inspecting));
        response.is_some_and(|response| response.is_ok())
    });
}

/// Concurrent operations are batched by a task on the connection's executor.
#[test]
fn connection_on_a_paused_executor_is_replaced_after_a_batch() {
    let server = RedisServer::start();
    let config =
        without_recovery(&server).client_name("ours").response_timeout(Duration::from_secs(1));
    let process = Process::start(config);
    let other = Process::start_with(Arc::clone(&process.backend));

    let backend = &other.backend;
    let [a, b] = [exclusive("a"), exclusive("b")];
    let both = futures::future::join(backend.try_acquire(&a), backend.try_acquire(&b));
    let (single, batched) = other.run(both);
    assert!(single.is_err() && batched.is_err(), "{single:?}, {batched:?}");

    until("the backend opens a second connection", || {
        // Poll only once, because an operation that timed out would also replace the connection.
        let _pending = other.run(async { backend.inspect(a.key()).now_or_never() });
        other.run_for(Duration::from_millis(2));
        server.command(&["CLIENT", "LIST"]).text().matches(" name=ours ").count() > 1
    });
}
