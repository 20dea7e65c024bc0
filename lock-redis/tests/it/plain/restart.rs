//! Tests plain keys across server restarts.

use std::time::Duration;

use leasehold::{
    ContentionReason, LockBackend, Release, Runtime,
    backend::{Acquire, AcquireRequest, AdminBackend},
};
use leasehold_redis::{PlainRedis, RedisConfig};

use super::ForeignClient;
use crate::support::{
    RedisServer, defaults, exclusive, expect_granted, expect_held, id, key, process::Process,
    ttl_ms,
};

fn lease(name: &str) -> AcquireRequest {
    AcquireRequest::new(key(name), id(), ttl_ms(30_000))
}

#[tokio::test]
async fn keys_are_reclaimed_before_new_locks_are_granted() {
    let timeout = Duration::from_secs(5);
    let mut server = RedisServer::start();
    let config =
        || RedisConfig::new(server.url()).response_timeout(timeout).connection_timeout(timeout);
    let holder = PlainRedis::connect(config()).await.unwrap();
    let other = PlainRedis::connect(config()).await.unwrap();

    let request = lease("order:7");
    let grant = expect_granted(&holder, &request).await;
    server.restart_empty();

    let free = lease("free");
    let deadline = other.runtime().now() + Duration::from_secs(60);
    let acquired = other.acquire(&free, deadline).await.unwrap();
    assert!(matches!(acquired, Acquire::Granted(_)), "{acquired:?}");

    assert_eq!(expect_held(&other, &lease("order:7")).await.reason, ContentionReason::Lease);
    assert!(!ForeignClient::new(&server).try_lock("order:7"), "another library acquired the key");
    let info = other.inspect(request.key()).await.unwrap().leases.remove(0);
    assert_eq!((info.token, &info.holder), (grant.token, request.holder()));

    assert_eq!(holder.release(request.key(), request.id()).await.unwrap(), Release::Released);
    assert!(expect_granted(&other, &lease("order:7")).await.token > grant.token);
}

/// The holder is paused, so it misses the revocation, and tries to reclaim the lease on release.
#[test]
fn revocation_is_stored_for_the_rest_of_the_lease() {
    let mut server = RedisServer::start();
    let start = || {
        let process = Process::start(defaults(server.url()));
        let config = defaults(server.url()).runtime(Runtime::tokio());
        let plain = process.run(PlainRedis::connect(config)).unwrap();
        (process, plain)
    };
    let (late, holder) = start();
    let (next, other) = start();
    let revoked = exclusive("k");
    let between = exclusive("k");

    late.run(expect_granted(&holder, &revoked));
    assert_eq!(next.run(other.revoke(revoked.key())).unwrap().leases, 1);
    next.run(expect_granted(&other, &between));
    next.run(other.release(between.key(), between.id())).unwrap();

    // Simulate that 45 s of the lease's 60 s have passed.
    for name in server.names().iter().filter(|name| name.contains("{k}")) {
        if server.command(&["PTTL", name]).int() < 45_000 {
            server.command(&["DEL", name]);
        }
    }

    server.restart_with_data();
    assert_eq!(late.run(holder.release(revoked.key(), revoked.id())).unwrap(), Release::NotHeld);
}
