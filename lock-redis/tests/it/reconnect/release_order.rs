//! A locker does not find a key held by the guard that it has just dropped.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use leasehold::{Locker, Runtime};

use crate::support::{RedisServer, Relay, defaults};

/// The release and the try both wait for the next connection, each in its own task.
#[tokio::test(flavor = "multi_thread")]
async fn a_try_comes_after_the_release_of_a_dropped_guard_over_a_new_connection() {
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
            assert!(guards.iter().all(|it| matches!(it, Ok(Some(_)))), "round {round}: {guards:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_wait_comes_after_the_release_of_a_dropped_guard_in_a_crowd() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let locker = Locker::new(defaults(relay.url()).connect().await.unwrap());
    let guards = join_all((0..3_000).map(|number| locker.acquire(format!("k{number}")))).await;
    relay.delay(Duration::from_millis(2));
    guards.into_iter().for_each(|guard| drop(guard.unwrap()));
    drop(locker.lock("k2999").wait(Duration::from_millis(5)).await.unwrap());
}

/// A listing takes another connection than the release in any case.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_comes_after_the_release_of_a_dropped_guard() {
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
async fn another_limit_comes_after_the_release_of_a_dropped_permit_over_a_new_connection() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let locker = Locker::new(defaults(relay.url()).connect().await.unwrap());
    let keys: Vec<_> = (0..16).map(|number| format!("k{number}")).collect();
    let take_all = |limit| {
        let each = keys.iter().rev().map(|key| locker.semaphore(key, limit).permits(1).fail_fast());
        join_all(each)
    };
    let mut guards = take_all(2).await;
    for limit in 3..10 {
        relay.disconnect();
        drop(guards);
        guards = take_all(limit).await;
        assert_eq!(guards.iter().find_map(|it| it.as_ref().err().map(ToString::to_string)), None);
    }
}
