//! Tests that a slow server causes delays but no lease loss, with the default settings.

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
