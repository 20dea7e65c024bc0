//! Tests the memory and commands that Leasehold costs a server, and servers that evict keys.

mod eviction;
mod idle;
mod memory;
mod short_holds;
mod tokens;
mod traffic;

use std::time::Duration;

use leasehold_redis::RedisConfig;

use crate::support::{RedisServer, defaults};

/// Returns the default settings, with timeouts under which an idle record expires after 8 s.
fn config(url: String) -> RedisConfig {
    defaults(url).response_timeout(Duration::from_secs(2)).user_timeout(Duration::from_secs(1))
}

/// Returns the Redis keys that belong to individual locks.
fn per_lock_names(server: &RedisServer) -> Vec<String> {
    let is_global = |name: &String| {
        ["lh:floor", "lh:life", "lh:here", "lh:awaited", "lh:notes", "lh:noted"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    server.names().into_iter().filter(|name| !is_global(name)).collect()
}

fn pttl(server: &RedisServer, name: &str) -> i64 {
    server.command(&["PTTL", name]).int()
}
