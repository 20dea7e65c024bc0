//! Tests that no request overtakes the release of a guard that its locker has just dropped.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use leasehold::{Config, Locker, Runtime};

use crate::support::{RedisServer, Relay, defaults};

/// The release and `try_acquire` wait for the new connection in separate tasks.
#[tokio::test(flavor = "multi_thread")]
async fn try_acquire_does_not_overtake_a_release_across_a_reconnect() {
    for runtime in [Runtime::background(), Runtime::tokio()] {
        let server = RedisServer::start();
        let relay = Relay::to(&server);
        let locker = Locker::new(defaults(relay.url()).runtime(runtime).connect().await.unwrap());
        let keys: Vec<_> = (0..16).map(|number| format!("k{number}")).collect();
        let try_all = || join_all(keys.iter().rev().map(|key| locker.try_acquire(key)));
        let mut guards = try_all().await;

        for round in 0..5 {
            relay.disconnect();
            drop(guards);
            guards = try_all().await;
            assert!(
                guards.iter().all(|result| matches!(result, Ok(Some(_)))),
                "round {round}: {guards:?}"
            );
        }
    }
}

/// A request waits for the releases for half of `op_timeout`. With the default, a busy machine
/// would not finish them in time.
#[tokio::test(flavor = "multi_thread")]
async fn short_wait_does_not_overtake_a_backlog_of_releases() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let config = Config::builder().op_timeout(Duration::from_secs(20)).build().unwrap();
    let locker = Locker::with_config(defaults(relay.url()).connect().await.unwrap(), config);
    let guards = join_all((0..3_000).map(|number| locker.acquire(format!("k{number}")))).await;

    relay.delay(Duration::from_millis(2));
    guards.into_iter().for_each(|guard| drop(guard.unwrap()));
    drop(locker.lock("k2999").wait(Duration::from_millis(5)).await.unwrap());
}

/// `list` never uses the same connection as the release.
#[tokio::test(flavor = "multi_thread")]
async fn reads_do_not_overtake_a_release_across_a_reconnect() {
    for runtime in [Runtime::background(), Runtime::tokio()] {
        let server = RedisServer::start();
        let relay = Relay::to(&server);
        let locker = Locker::new(defaults(relay.url()).runtime(runtime).connect().await.unwrap());
        let keys: Vec<_> = (0..16).map(|number| format!("k{number}")).collect();

        for round in 0..9 {
            let guards = try_join_all(keys.iter().map(|key| locker.acquire(key))).await.unwrap();
            relay.disconnect();
            drop(guards);

            let is_locked = async |key| match round % 3 {
                0 => locker.is_locked(key).await.unwrap(),
                1 => locker.inspect(key).await.unwrap().is_locked(),
                _ => !locker.list(key).await.unwrap().is_empty(),
            };
            assert_eq!(join_all(keys.iter().rev().map(is_locked)).await, [false; 16], "{round}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_limit_does_not_overtake_a_release_across_a_reconnect() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let locker = Locker::new(defaults(relay.url()).connect().await.unwrap());
    let keys: Vec<_> = (0..16).map(|number| format!("k{number}")).collect();
    let take_all = |limit| {
        let requests =
            keys.iter().rev().map(|key| locker.semaphore(key, limit).permits(1).fail_fast());
        join_all(requests)
    };
    let mut guards = take_all(2).await;

    for limit in 3..10 {
        relay.disconnect();
        drop(guards);
        guards = take_all(limit).await;
        assert_eq!(
            guards.iter().find_map(|result| result.as_ref().err().map(ToString::to_string)),
            None
        );
    }
}
