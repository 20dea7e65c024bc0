//! A slow server costs time, never a lock. All settings are the defaults.

mod answers;
mod fleet;
mod refusals;

use std::time::Duration;

use leasehold::Locker;
use leasehold_redis::RedisBackend;

use crate::support::{RedisServer, runtime};

const SECOND: Duration = Duration::from_secs(1);

async fn process(url: String) -> Locker {
    Locker::new(RedisBackend::connect(url).await.unwrap())
}

/// How long that takes.
async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let clock = runtime();
    let began = clock.now();
    (work.await, clock.now().since(began))
}

fn stat(server: &RedisServer, name: &str) -> u64 {
    server.info("stats", name).unwrap().parse().unwrap()
}
