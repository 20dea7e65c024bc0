//! Tests the wait queue, with several processes that are paused unless the test runs them.

mod admin;
mod connections;
mod dead_waiters;
mod delivery;
mod executors;
mod failed_waits;
mod handoff;
mod last_call;
mod limits;
mod lock_all;
mod many_waiters;
mod snapshots;

use std::time::Duration;

use leasehold::{LockBackend, backend::AcquireRequest};
use leasehold_redis::RedisConfig;

use crate::support::{
    RedisServer, exclusive, expect_granted,
    process::{Process, expect_released},
    server::until,
    without_recovery,
};

/// Less than the 18 s after which a waiter with [`push_only_config`] first polls.
const BEFORE_POLL: Duration = Duration::from_secs(15);

fn two_processes(config: impl Fn(&RedisServer) -> RedisConfig) -> (RedisServer, Process, Process) {
    let server = RedisServer::start();
    let one = Process::start(config(&server));
    let other = Process::start(config(&server));
    (server, one, other)
}

/// Makes waiters poll so rarely that only a pushed message wakes them within [`BEFORE_POLL`].
fn push_only_config(server: &RedisServer) -> RedisConfig {
    without_recovery(server).ticket_ttl(Duration::from_secs(60))
}

/// Acquires a free key, and returns the request.
fn hold(process: &Process, name: &str) -> AcquireRequest {
    let request = exclusive(name);
    process.run(expect_granted(&*process.backend, &request));
    request
}

/// Returns the output of `work`, and how long it took in real time.
fn timed<T>(process: &Process, work: impl FnOnce() -> T) -> (T, Duration) {
    let clock = process.backend.runtime().clone();
    let started = clock.now();
    let output = work();
    (output, clock.now().since(started))
}

/// Runs the process until it has subscribed to revocations.
fn wait_for_revocation_subscription(process: &Process, server: &RedisServer) {
    until("the process subscribes to revocations", || {
        process.run_for(Duration::from_millis(5));
        server.subscribers("lh:revoked:keys") == 1
    });
}

/// Returns the channel of the only process that has subscribed to grants.
fn process_channel(server: &RedisServer) -> String {
    let channels = server.command(&["PUBSUB", "CHANNELS", "lh:process:*"]).list();
    channels.into_iter().next().unwrap().text()
}

/// Makes `process` wait for one handoff, so that it is already subscribed for later waits.
fn subscribe_to_grants(process: &Process, other: &Process) {
    let warm = hold(other, "warm");
    let waiting = process.enqueue(&exclusive("warm"), 0);
    expect_released(other, &warm);
    process.wait_for_grant(waiting);
}
