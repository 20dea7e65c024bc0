//! Tests recovery after a server may have lost data: holders reclaim their leases, and new locks
//! wait until the quarantine ends.

mod connect;
mod drill;
mod failover;
mod flushes;
mod late_reclaim;
mod manifests;
mod modes;
mod paused_holders;
mod queries;
mod restart;
mod unconfirmed_primary;
mod witnesses;

use std::time::Duration;

use leasehold::{
    ContentionReason, LockBackend,
    backend::{Acquire, AcquireRequest},
};
use leasehold_redis::{RedisBackend, RedisConfig};

use crate::support::{
    RedisServer, defaults, expect_granted, expect_held, id, key, process::Process,
    registered_count, ttl_ms,
};

const SECOND: Duration = Duration::from_secs(1);

/// Returns the default settings, which include recovery.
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

/// Waits until a free key is granted, and returns how long that took.
async fn wait_out_quarantine(backend: &RedisBackend) -> Duration {
    let started = backend.runtime().now();
    let acquired = backend.acquire(&lease("free", 1), started + SECOND * 90).await.unwrap();
    assert!(matches!(acquired, Acquire::Granted(_)), "{acquired:?}");
    backend.runtime().now().since(started)
}

/// Asserts that the key is held by a lease, as opposed to being blocked by a quarantine.
async fn assert_held(backend: &RedisBackend, name: &str) {
    assert_eq!(
        expect_held(backend, &lease(name, 1)).await.reason,
        ContentionReason::Lease,
        "{name}"
    );
}

async fn sleep(backend: &RedisBackend, duration: Duration) {
    backend.runtime().sleep(duration).await;
}
