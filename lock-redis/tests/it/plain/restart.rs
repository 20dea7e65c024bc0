//! A server that restarts.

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
async fn holders_put_their_keys_back_before_anything_new_is_granted() {
    let patient = Duration::from_secs(5);
    let mut server = RedisServer::start();
    let config =
        || RedisConfig::new(server.url()).response_timeout(patient).connection_timeout(patient);
    let (mine, other) = (
        PlainRedis::connect(config()).await.unwrap(),
        PlainRedis::connect(config()).await.unwrap(),
    );
    let request = lease("order:7");
    let grant = expect_granted(&mine, &request).await;
    server.restart_empty();

    let free = lease("free");
    let until = other.runtime().now() + Duration::from_secs(60);
    let acquired = other.acquire(&free, until).await.unwrap();
    assert!(matches!(acquired, Acquire::Granted(_)), "{acquired:?}");
    assert_eq!(expect_held(&other, &lease("order:7")).await.reason, ContentionReason::Lease);
    assert!(!ForeignClient::new(&server).try_lock("order:7"), "another library takes it");
    let shown = other.inspect(request.key()).await.unwrap().leases.remove(0);
    assert_eq!((shown.token, &shown.holder), (grant.token, request.holder()));
    assert_eq!(mine.release(request.key(), request.id()).await.unwrap(), Release::Released);
    assert!(expect_granted(&other, &lease("order:7")).await.token > grant.token);
}

/// The holder stands still, so it misses the revocation. Its release is reclaimed.
#[test]
fn a_revocation_is_remembered_for_as_long_as_its_lease_would_last() {
    let mut server = RedisServer::start();
    let start = || {
        let process = Process::start(defaults(server.url()));
        let config = defaults(server.url()).runtime(Runtime::tokio());
        let plain = process.run(PlainRedis::connect(config)).unwrap();
        (process, plain)
    };
    let ((late, holder), (next, other)) = (start(), start());
    let (revoked, between) = (exclusive("k"), exclusive("k"));
    late.run(expect_granted(&holder, &revoked));
    assert_eq!(next.run(other.revoke(revoked.key())).unwrap().leases, 1);
    next.run(expect_granted(&other, &between));
    next.run(other.release(between.key(), between.id())).unwrap();

    // What the server has forgotten after three quarters of the lease's minute.
    for name in server.names().iter().filter(|name| name.contains("{k}")) {
        if server.command(&["PTTL", name]).int() < 45_000 {
            server.command(&["DEL", name]);
        }
    }
    server.restart_with_data();
    assert_eq!(late.run(holder.release(revoked.key(), revoked.id())).unwrap(), Release::NotHeld);
}
