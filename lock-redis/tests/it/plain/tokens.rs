//! Fencing tokens on plain keys.

use std::time::Duration;

use leasehold::{Extension, LockBackend, Release};
use leasehold_redis::{PlainRedis, RedisBackend};

use super::{ForeignClient, connect};
use crate::support::{
    CLOCK_WITH_OFFSET, RedisServer, exclusive, expect_granted, long_ttl, set_clock_offset,
    without_recovery,
};

/// One after the other takes the key, and gives it back.
async fn pass_through(backend: &dyn LockBackend) -> leasehold::FencingToken {
    let request = exclusive("order:7");
    let token = expect_granted(backend, &request).await.token;
    assert_eq!(backend.release(request.key(), request.id()).await.unwrap(), Release::Released);
    token
}

#[tokio::test]
async fn tokens_grow_across_other_libraries_and_on_to_own_records() {
    let server = RedisServer::start();
    let (plain, mut other) = (connect(&server).await, ForeignClient::new(&server));
    let own: RedisBackend = without_recovery(&server).connect().await.unwrap();
    let mut tokens = Vec::new();
    for _ in 0..3 {
        tokens.push(pass_through(&plain).await.get());
        tokens.push(other.lock_with_token("order:7"));
        assert!(other.unlock("order:7"));
    }
    tokens.push(pass_through(&own).await.get());
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
}

#[tokio::test]
async fn tokens_grow_across_other_libraries_when_the_clock_steps_back() {
    let server = RedisServer::start();
    let config = without_recovery(&server).script_clock(CLOCK_WITH_OFFSET);
    let (plain, mut other) =
        (PlainRedis::connect(config).await.unwrap(), ForeignClient::new(&server));
    set_clock_offset(&server, Duration::from_secs(3_600));
    let before = pass_through(&plain).await;
    set_clock_offset(&server, Duration::ZERO);
    assert!(other.try_lock("order:7") && other.unlock("order:7"));
    assert!(pass_through(&plain).await > before);
}

/// What stands beside the key would have ended long ago, but for the extensions.
#[tokio::test]
async fn a_lease_that_is_extended_for_days_keeps_its_token_and_its_holder() {
    let server = RedisServer::start();
    let (plain, request) = (connect(&server).await, exclusive("order:7"));
    let grant = expect_granted(&plain, &request).await;
    let beside =
        || server.names().into_iter().filter(|name| name.contains("{order:7}")).collect::<Vec<_>>();
    assert_eq!(beside(), ["lh:{order:7}:plain"]);
    server.command(&["PEXPIRE", &beside()[0], "10000"]);

    let extended = plain.extend(request.key(), request.id(), long_ttl()).await.unwrap();
    assert_eq!(extended, Extension::Extended);
    assert!(server.command(&["PTTL", &beside()[0]]).int() > 60_000);
    let shown = plain.inspect(request.key()).await.unwrap().leases.remove(0);
    assert_eq!((shown.token, &shown.holder), (grant.token, request.holder()));
    assert_eq!(expect_granted(&plain, &request).await.token, grant.token);
}
