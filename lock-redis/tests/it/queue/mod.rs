//! Waiting, rule by rule: several processes on one real server, each of which can stand still.

mod administering;
mod connections;
mod crowds;
mod dead;
mod delivery;
mod ending;
mod executors;
mod granting;
mod limits;

use std::time::Duration;

use leasehold::{LockBackend, backend::AcquireRequest};
use leasehold_redis::RedisConfig;

use crate::support::{
    RedisServer, builder, exclusive, granted,
    process::{Process, release},
    server::until,
};

/// Sooner than a patient waiter looks by itself, which is after 18 s at the earliest.
const SOON: Duration = Duration::from_secs(15);

fn two(config: impl Fn(&RedisServer) -> RedisConfig) -> (RedisServer, Process, Process) {
    let server = RedisServer::start();
    let (one, other) = (Process::start(config(&server)), Process::start(config(&server)));
    (server, one, other)
}

/// Waiters that look by themselves so rarely that only a push wakes them in time.
fn patient(server: &RedisServer) -> RedisConfig {
    builder(server).ticket_ttl(Duration::from_secs(60))
}

fn hold(process: &Process, name: &str) -> AcquireRequest {
    let request = exclusive(name);
    process.run(granted(&*process.backend, &request));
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
fn listen_for_revocations(process: &Process, server: &RedisServer) {
    until("it listens for revocations", || {
        process.live(Duration::from_millis(5));
        server.command(&["PUBSUB", "NUMSUB", "lh:revoked"]).list().pop().unwrap().int() == 1
    });
}

fn process_channel(server: &RedisServer) -> String {
    let channels = server.command(&["PUBSUB", "CHANNELS", "lh:process:*"]).list();
    channels.into_iter().next().unwrap().text()
}

/// Lets the process wait once, so that it listens from now on and is not told anew.
fn listen(process: &Process, other: &Process) {
    let warm = hold(other, "warm");
    let waiting = process.queue(&exclusive("warm"), 0);
    release(other, &warm);
    process.granted(waiting);
}
