//! A server that may have lost data: who holds something says so again, and new locks come a second
//! later.

mod connecting;
mod drill;
mod failover;
mod flushes;
mod late;
mod manifests;
mod modes;
mod restart;
mod silent;
mod unconfirmed_primary;

use std::time::Duration;

use leasehold::{
    ContentionReason, LockBackend,
    backend::{Acquire, AcquireRequest},
};
use leasehold_redis::{RedisBackend, RedisConfig};

use crate::support::{RedisServer, granted, held, id, key, process::Process, ttl};

const SECOND: Duration = Duration::from_secs(1);

/// As a service connects, with time enough for a busy machine.
fn config(server: &RedisServer) -> RedisConfig {
    at(server.url())
}

fn at(url: String) -> RedisConfig {
    RedisBackend::builder(url).response_timeout(SECOND * 5).connection_timeout(SECOND * 5)
}

fn lease(name: &str, seconds: u64) -> AcquireRequest {
    AcquireRequest::new(key(name), id(), ttl(seconds * 1_000))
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
async fn opens(backend: &RedisBackend) -> Duration {
    let began = backend.runtime().now();
    let acquired = backend.acquire(&lease("free", 1), began + SECOND * 60).await.unwrap();
    assert!(matches!(acquired, Acquire::Granted(_)), "{acquired:?}");
    backend.runtime().now().since(began)
}

/// Who is listed on the server as somebody who may hold something.
fn listed(server: &RedisServer) -> usize {
    server.command(&["ZRANGE", "lh:here", "0", "-1"]).list().len()
}

async fn is_held(backend: &RedisBackend, name: &str) {
    assert_eq!(held(backend, &lease(name, 1)).await.reason, ContentionReason::Lease, "{name}");
}

async fn pass(backend: &RedisBackend, time: Duration) {
    backend.runtime().sleep(time).await;
}
