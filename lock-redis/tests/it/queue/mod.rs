//! Waiting, rule by rule: several processes on one real server, each of which can stand still.

mod admin;
mod connections;
mod dead_waiters;
mod delivery;
mod executors;
mod failed_waits;
mod handoff;
mod limits;
mod many_waiters;

use std::time::Duration;

use leasehold::{LockBackend, backend::AcquireRequest};
use leasehold_redis::RedisConfig;

use crate::support::{
    RedisServer, exclusive, expect_granted,
    process::{Process, expect_released},
    server::until,
    without_recovery,
};

/// Sooner than a patient waiter looks by itself, which is after 18 s at the earliest.
const BEFORE_POLL: Duration = Duration::from_secs(15);

fn two_processes(config: impl Fn(&RedisServer) -> RedisConfig) -> (RedisServer, Process, Process) {
    let server = RedisServer::start();
    let (one, other) = (Process::start(config(&server)), Process::start(config(&server)));
    (server, one, other)
}

/// Waiters that look by themselves so rarely that only a push wakes them in time.
fn push_only_config(server: &RedisServer) -> RedisConfig {
    without_recovery(server).ticket_ttl(Duration::from_secs(60))
}

fn hold(process: &Process, name: &str) -> AcquireRequest {
    let request = exclusive(name);
    process.run(expect_granted(&*process.backend, &request));
    request
}

/// How long it took, on a real clock.
fn timed<T>(process: &Process, work: impl FnOnce() -> T) -> (T, Duration) {
    let clock = process.backend.runtime().clone();
    let before = clock.now();
    let done = work();
    (done, clock.now().since(before))
}

/// Lives until it would hear of a revocation.
fn wait_for_revocation_subscription(process: &Process, server: &RedisServer) {
    until("it listens for revocations", || {
        process.run_for(Duration::from_millis(5));
        server.command(&["PUBSUB", "NUMSUB", "lh:revoked"]).list().pop().unwrap().int() == 1
    });
}

fn process_channel(server: &RedisServer) -> String {
    let channels = server.command(&["PUBSUB", "CHANNELS", "lh:process:*"]).list();
    channels.into_iter().next().unwrap().text()
}

/// Lets the process wait once, so that it listens from now on and is not told anew.
fn subscribe_to_grants(process: &Process, other: &Process) {
    let warm = hold(other, "warm");
    let waiting = process.enqueue(&exclusive("warm"), 0);
    expect_released(other, &warm);
    process.wait_for_grant(waiting);
}
