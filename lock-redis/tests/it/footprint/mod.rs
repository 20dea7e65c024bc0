//! What Leasehold costs a server, and what it needs of one that is a cache too.

mod eviction;
mod idle;
mod memory;
mod short_holds;
mod tokens;

use std::time::Duration;

use leasehold_redis::RedisConfig;

use crate::support::{RedisServer, defaults};

/// Default settings, with timeouts that keep an idle record for 8 s.
fn config(url: String) -> RedisConfig {
    defaults(url).response_timeout(Duration::from_secs(2)).user_timeout(Duration::from_secs(1))
}

/// The names on a server that belong to a key.
fn per_lock_names(server: &RedisServer) -> Vec<String> {
    let is_fixed = |name: &String| {
        ["lh:floor", "lh:life", "lh:here", "lh:awaited", "lh:notes", "lh:noted"]
            .iter()
            .any(|it| name.starts_with(it))
    };
    server.names().into_iter().filter(|name| !is_fixed(name)).collect()
}

fn pttl(server: &RedisServer, name: &str) -> i64 {
    server.command(&["PTTL", name]).int()
}
