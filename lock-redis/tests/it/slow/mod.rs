//! A slow server costs time, never a lock. All settings are the defaults.

mod fleet;
mod rejections;
mod responses;

use std::time::Duration;

use leasehold::Locker;
use leasehold_redis::RedisBackend;

use crate::support::{RedisServer, runtime, timed};

const SECOND: Duration = Duration::from_secs(1);

async fn connect_locker(url: String) -> Locker {
    Locker::new(RedisBackend::connect(url).await.unwrap())
}

fn stat(server: &RedisServer, name: &str) -> u64 {
    server.info("stats", name).unwrap().parse().unwrap()
}
