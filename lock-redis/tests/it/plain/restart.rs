//! A server that lost its data.

use std::time::Duration;

use leasehold::{Acquire, AcquireRequest, ContentionReason, LockBackend, Release};
use leasehold_redis::{PlainRedis, RedisConfig};

use super::Bare;
use crate::support::{RedisServer, granted, held, id, key, ttl};

fn lease(name: &str) -> AcquireRequest {
    AcquireRequest::new(key(name), id(), ttl(30_000))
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
    let grant = granted(&mine, &request).await;
    server.restart_empty();

    let free = lease("free");
    let until = other.runtime().now() + Duration::from_secs(60);
    let acquired = other.acquire(&free, until).await.unwrap();
    assert!(matches!(acquired, Acquire::Granted(_)), "{acquired:?}");
    assert_eq!(held(&other, &lease("order:7")).await.reason, ContentionReason::Lease);
    assert!(!Bare::new(&server).try_lock("order:7"), "another library takes it");
    let shown = other.inspect(request.key()).await.unwrap().leases.remove(0);
    assert_eq!((shown.token, &shown.holder), (grant.token, request.holder()));
    assert_eq!(mine.release(request.key(), request.id()).await.unwrap(), Release::Released);
    assert!(granted(&other, &lease("order:7")).await.token > grant.token);
}
