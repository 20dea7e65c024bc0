//! Tests a key that gets far more requests than it can serve, so that every waiter reaches the head
//! of the queue just at its deadline.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::future::join_all;
use leasehold::{Config, Error, Locker, Result};
use leasehold_testkit::harness::SimRedis;

use super::{assert_passes, seconds, sim};

const WAIT: Duration = seconds(1);
const WORK: Duration = Duration::from_millis(100);
const MAX_ROUND_TRIP: Duration = Duration::from_millis(80);

/// Each of three clients sends this many requests in 6 s, which is 30 times a mutex's capacity.
const REQUESTS: u32 = 600;
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);

/// Requests count from this one on, which leaves 4 s. The first waits have timed out by then.
const FIRST_COUNTED: usize = 200;

/// The grants that fit into 4 s if each takes [`WORK`] and two of the slowest round trips: one to
/// release the key and offer it, and one to accept the offer.
const MIN_GRANTS: u32 = 15;

/// Overloads a key with calls of `request`, and returns how many of the counted ones succeeded.
/// `request` also gets its number within the client.
fn count_grants<F>(redis: SimRedis, request: fn(Locker, u32) -> F) -> u32
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let grants = Arc::new(AtomicU32::new(0));

    let run = sim(redis, "").clients(3).latency(MAX_ROUND_TRIP / 2).run(|node| {
        let grants = Arc::clone(&grants);
        async move {
            let locker = node.locker_with(Config::builder().wait(WAIT).build().unwrap());
            // The first request also has to connect.
            locker.lock("hot").wait(seconds(10)).await.unwrap().finish().await.unwrap();

            let mut tasks = Vec::new();
            for number in 0..REQUESTS {
                let request = request(locker.clone(), number);
                tasks.push(tokio::spawn(timed(locker.clone(), request)));
                node.runtime().sleep(REQUEST_INTERVAL).await;
            }

            for outcome in join_all(tasks).await.into_iter().skip(FIRST_COUNTED) {
                match outcome.unwrap() {
                    (Ok(()), _) => _ = grants.fetch_add(1, Relaxed),
                    (Err(error), waited) => assert_timed_out(&error, waited),
                }
            }
        }
    });

    assert_passes(&run);
    grants.load(Relaxed)
}

async fn timed<T>(locker: Locker, request: impl Future<Output = T>) -> (T, Duration) {
    let started = locker.runtime().now();
    (request.await, locker.runtime().now().since(started))
}

/// The last call takes one round trip, and may follow a poll that is in flight at the deadline.
fn assert_timed_out(error: &Error, waited: Duration) {
    assert!(error.is_contended(), "{error}");
    assert!((WAIT..=WAIT + MAX_ROUND_TRIP * 2).contains(&waited), "{waited:?}");
}

async fn work(locker: &Locker) {
    locker.runtime().sleep(WORK).await;
}

#[test]
fn overloaded_mutex_keeps_granting() {
    for redis in [SimRedis::one_server(), SimRedis::sentinels(), SimRedis::cluster()] {
        let grants = count_grants(redis.clone(), |locker, _| async move {
            let guard = locker.lock("hot").await?;
            work(&locker).await;
            guard.finish().await
        });

        assert!(grants >= MIN_GRANTS, "{grants} grants on {redis:?}");
    }
}

#[test]
fn overloaded_semaphore_keeps_granting() {
    let grants = count_grants(SimRedis::one_server(), |locker, _| async move {
        let guard = locker.semaphore("hot", 3).permits(1).await?;
        work(&locker).await;
        guard.finish().await
    });

    assert!(grants >= 3 * MIN_GRANTS, "{grants} grants");
}

#[test]
fn overloaded_read_write_lock_keeps_granting() {
    let grants = count_grants(SimRedis::one_server(), |locker, number| async move {
        let request = if number % 4 == 0 { locker.read("hot") } else { locker.write("hot") };
        let guard = request.await?;
        work(&locker).await;
        guard.finish().await
    });

    assert!(grants >= MIN_GRANTS, "{grants} grants");
}

#[test]
fn overloaded_rate_limiter_keeps_its_rate() {
    let grants = count_grants(SimRedis::one_server(), |locker, _| async move {
        locker.semaphore("hot", 2).permits(1).min_hold(WORK * 2).await?.finish().await
    });

    // The limit is 10 per second.
    assert!((36..=44).contains(&grants), "{grants} grants");
}

#[test]
fn lock_all_keeps_granting_with_an_overloaded_key() {
    for redis in [SimRedis::one_server(), SimRedis::cluster()] {
        let grants = count_grants(redis.clone(), |locker, number| async move {
            let guards = locker.lock_all(["hot", &format!("other {number}")]).await?;
            work(&locker).await;
            guards.finish().await
        });

        // The other key takes a third round trip.
        assert!(grants >= 11, "{grants} grants on {redis:?}");
    }
}
