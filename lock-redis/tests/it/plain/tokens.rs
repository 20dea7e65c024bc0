//! Tests fencing tokens on plain keys.

use std::time::Duration;

use leasehold::{Extension, LockBackend, Release};
use leasehold_redis::{PlainRedis, RedisBackend};

use super::{ForeignClient, connect};
use crate::support::{
    CLOCK_WITH_OFFSET, RedisServer, exclusive, expect_granted, long_ttl, set_clock_offset,
    without_recovery,
};

async fn acquire_and_release(backend: &dyn LockBackend) -> leasehold::FencingToken {
    let request = exclusive("order:7");
    let token = expect_granted(backend, &request).await.token;
    assert_eq!(backend.release(request.key(), request.id()).await.unwrap(), Release::Released);
    token
}

#[tokio::test]
async fn tokens_increase_across_libraries_and_backends() {
    let server = RedisServer::start();
    let plain = connect(&server).await;
    let mut other = ForeignClient::new(&server);
    let backend: RedisBackend = without_recovery(&server).connect().await.unwrap();

    let mut tokens = Vec::new();
    for _ in 0..3 {
        tokens.push(acquire_and_release(&plain).await.get());
        tokens.push(other.lock_with_token("order:7"));
        assert!(other.unlock("order:7"));
    }
    tokens.push(acquire_and_release(&backend).await.get());

    assert!(tokens.is_sorted_by(|previous, next| previous < next), "{tokens:?}");
}

#[tokio::test]
async fn tokens_increase_across_libraries_when_the_clock_steps_back() {
    let server = RedisServer::start();
    let config = without_recovery(&server).script_clock(CLOCK_WITH_OFFSET);
    let plain = PlainRedis::connect(config).await.unwrap();
    let mut other = ForeignClient::new(&server);

    set_clock_offset(&server, Duration::from_secs(3_600));
    let before = acquire_and_release(&plain).await;

    set_clock_offset(&server, Duration::ZERO);
    assert!(other.try_lock("order:7") && other.unlock("order:7"));
    assert!(acquire_and_release(&plain).await > before);
}

/// Otherwise the metadata would expire under a lease that is extended for days.
#[tokio::test]
async fn extend_renews_the_metadata_and_keeps_token_and_holder() {
    let server = RedisServer::start();
    let plain = connect(&server).await;
    let request = exclusive("order:7");
    let grant = expect_granted(&plain, &request).await;

    let metadata =
        || server.names().into_iter().filter(|name| name.contains("{order:7}")).collect::<Vec<_>>();
    assert_eq!(metadata(), ["lh:{order:7}:plain"]);
    server.command(&["PEXPIRE", &metadata()[0], "10000"]);

    let extended = plain.extend(request.key(), request.id(), long_ttl()).await.unwrap();
    assert_eq!(extended, Extension::Extended);
    assert!(server.command(&["PTTL", &metadata()[0]]).int() > 60_000);

    let info = plain.inspect(request.key()).await.unwrap().leases.remove(0);
    assert_eq!((info.token, &info.holder), (grant.token, request.holder()));
    assert_eq!(expect_granted(&plain, &request).await.token, grant.token);
}
