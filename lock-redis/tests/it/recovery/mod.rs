//! A server that may have lost data: who holds something says so again, and new locks come a second
//! later.

mod connect;
mod drill;
mod failover;
mod flushes;
mod late_reclaim;
mod manifests;
mod modes;
mod paused_holders;
mod restart;
mod unconfirmed_primary;

use std::time::Duration;

use leasehold::{
    ContentionReason, LockBackend,
    backend::{Acquire, AcquireRequest},
};
use leasehold_redis::{RedisBackend, RedisConfig};

use crate::support::{
    RedisServer, defaults, expect_granted, expect_held, id, key, process::Process, ttl_ms,
};

const SECOND: Duration = Duration::from_secs(1);

/// As a service connects, with time enough for a busy machine.
fn config(server: &RedisServer) -> RedisConfig {
    defaults(server.url())
}

fn lease(name: &str, seconds: u64) -> AcquireRequest {
    AcquireRequest::new(key(name), id(), ttl_ms(seconds * 1_000))
}

/// Kills the server and starts it again.
fn restart(server: &mut RedisServer, with_data: bool) {
    if with_data {
        server.restart_with_data();
    } else {
        server.restart_empty();
    }
}

/// Waits for a free key until it is granted; how long that took.
async fn wait_out_quarantine(backend: &RedisBackend) -> Duration {
    let started = backend.runtime().now();
    let acquired = backend.acquire(&lease("free", 1), started + SECOND * 60).await.unwrap();
    assert!(matches!(acquired, Acquire::Granted(_)), "{acquired:?}");
    backend.runtime().now().since(started)
}

/// Who is listed on the server as somebody who may hold something.
fn registered_count(server: &RedisServer) -> usize {
    server.command(&["ZRANGE", "lh:here", "0", "-1"]).list().len()
}

async fn assert_held(backend: &RedisBackend, name: &str) {
    assert_eq!(
        expect_held(backend, &lease(name, 1)).await.reason,
        ContentionReason::Lease,
        "{name}"
    );
}

async fn sleep(backend: &RedisBackend, time: Duration) {
    backend.runtime().sleep(time).await;
}
