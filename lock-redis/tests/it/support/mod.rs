//! What the tests of this crate share.
#![allow(unreachable_pub, clippy::unwrap_used, reason = "helpers of tests")]

pub mod process;
pub mod sentinels;
pub mod shared;
pub mod stand_in;
pub mod storm;

use std::{sync::Arc, time::Duration};

use leasehold::{
    Config, Holder, LeaseId, LockBackend, LockKey, Locker, Mode, Ttl,
    backend::{Acquire, AcquireRequest, Grant, TryAcquire},
    runtime::{OsEntropy, SystemClock, TokioSpawn},
};
use leasehold_redis::{RedisBackend, RedisConfig};

pub use leasehold_test_servers::{RedisServer, Relay, cluster, resp, secured, server};

/// A server and a backend on it.
pub async fn fixture() -> (RedisServer, RedisBackend) {
    let server = RedisServer::start();
    let backend = builder(&server).connect().await.unwrap();
    (server, backend)
}

/// The same on the test's own executor: for paused time, and for a log or metrics of its thread.
pub async fn fixture_here() -> (RedisServer, RedisBackend) {
    let server = RedisServer::start();
    let backend = builder(&server).runtime(runtime()).connect().await.unwrap();
    (server, backend)
}

/// The default settings for the server, or the Cluster, at a url. Only the timeouts are longer, to
/// suit a busy test machine.
pub fn defaults(url: String) -> RedisConfig {
    RedisBackend::builder(url)
        .response_timeout(Duration::from_secs(5))
        .connection_timeout(Duration::from_secs(5))
}

/// The same without quarantine, for tests that count commands or names. It has no recovery, so
/// a test of a restart, a failover or the move of a slot takes [`defaults`].
pub fn builder(server: &RedisServer) -> RedisConfig {
    at(server.url())
}

/// The same for the server, or the Cluster, at a url.
pub fn at(url: String) -> RedisConfig {
    defaults(url).without_quarantine()
}

/// A locker that waits long for its answers. `finish` also succeeds if it gets none in time.
pub fn patient(backend: impl LockBackend + 'static) -> Locker {
    let config = Config::builder().op_timeout(Duration::from_secs(5)).build().unwrap();
    Locker::with_config(backend, config)
}

/// For [`RedisConfig::script_clock`]: the server's real clock, and what [`step`] moved it by.
pub const CLOCK_THAT_STEPS: &str = "local t = redis.call('TIME')
local now = string.format('%016d', t[1] * 1000000 + t[2] + (redis.call('GET', 'step') or 0))
";

/// From now on the clock that steps is so far ahead.
pub fn step(server: &RedisServer, by: Duration) {
    server.command(&["SET", "step", &by.as_micros().to_string()]);
}

/// The lines of `CLIENT LIST`, without the test's own connections. One that is just being made may
/// be missing: while its last command is `CLIENT SETNAME`, it looks like one of those.
pub fn connections(server: &RedisServer) -> Vec<String> {
    let clients = server.command(&["CLIENT", "LIST"]).text();
    clients.lines().filter(|client| !client.contains(" cmd=client")).map(str::to_owned).collect()
}

pub fn key(text: &str) -> LockKey {
    LockKey::new(text).unwrap()
}

pub fn id() -> LeaseId {
    LeaseId::random(&OsEntropy)
}

pub fn ttl(millis: u64) -> Ttl {
    Ttl::new(Duration::from_millis(millis)).unwrap()
}

/// A minute, so that nothing ends by itself in the time of a test.
pub fn long() -> Ttl {
    ttl(60_000)
}

pub fn exclusive(name: &str) -> AcquireRequest {
    AcquireRequest::new(key(name), id(), long()).with_holder(Holder::new("tester").unwrap())
}

pub fn shared(name: &str, permits: u32, limit: u32) -> AcquireRequest {
    let limit = if limit == 0 {
        leasehold::Limit::UNLIMITED
    } else {
        leasehold::Limit::new(limit).unwrap()
    };
    exclusive(name).with_mode(Mode::Shared { limit }, permits).unwrap()
}

pub async fn granted(backend: &dyn LockBackend, request: &AcquireRequest) -> Grant {
    match backend.try_acquire(request).await.unwrap() {
        TryAcquire::Granted(grant) => grant,
        TryAcquire::Held(held) => panic!("not granted: {held}"),
    }
}

/// Waits until a restarted or promoted server grants new locks, and has granted this one.
pub async fn granted_after_recovery(backend: &dyn LockBackend, request: &AcquireRequest) {
    let deadline = backend.runtime().now() + Duration::from_secs(20);
    let outcome = backend.acquire(request, deadline).await.unwrap();
    assert!(matches!(outcome, Acquire::Granted(_)), "{outcome:?}");
}

pub async fn held(backend: &dyn LockBackend, request: &AcquireRequest) -> leasehold::Held {
    match backend.try_acquire(request).await.unwrap() {
        TryAcquire::Held(held) => held,
        TryAcquire::Granted(grant) => panic!("granted: {grant:?}"),
    }
}

/// A runtime of its own clock, tokio's tasks.
pub fn runtime() -> leasehold::Runtime {
    leasehold::Runtime::new(Arc::new(SystemClock::new()), Arc::new(OsEntropy), Arc::new(TokioSpawn))
}

/// How long that takes.
pub async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let clock = runtime();
    let began = clock.now();
    (work.await, clock.now().since(began))
}

/// Waits until it is so: what other tasks and processes bring about in their own time.
pub async fn eventually(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let clock = runtime();
    let limit = clock.now() + Duration::from_secs(20);
    while !is_so().await {
        assert!(clock.now() < limit, "{what}: not within 20 s");
        clock.sleep(Duration::from_millis(5)).await;
    }
}
