//! Tests how many commands a lock costs, including those in scripts and the background traffic.

use std::time::Duration;

use futures::future::join_all;
use leasehold::Locker;
use leasehold_redis::RedisBackend;

use crate::support::{RedisServer, commands};

const HOLD: Duration = Duration::from_millis(500);
/// A whole number of heartbeat intervals, and of the intervals at which an idle process checks for
/// a flush.
const PERIOD: Duration = Duration::from_secs(60);

/// Takes `count` locks at this interval, and returns one interval after the last has begun.
async fn lock_every(locker: &Locker, interval: Duration, count: u32) {
    let clock = locker.runtime();
    let start = clock.now();
    let lock = async |number: u32| {
        clock.sleep_until(start + interval * number).await;
        let guard = locker.acquire(format!("order:{number}")).await.unwrap();
        clock.sleep(HOLD).await;
        guard.finish().await.unwrap();
    };

    join_all((0..count).map(lock)).await;
    clock.sleep_until(start + interval * count).await;
}

/// Counts the commands of one process in a period.
async fn count_commands(locks_per_period: u32) -> u64 {
    let server = RedisServer::start();
    let locker = Locker::new(RedisBackend::connect(server.url()).await.unwrap());
    let interval = PERIOD / locks_per_period;

    // The first locks load the scripts.
    lock_every(&locker, interval, locks_per_period / 6).await;
    let before = commands(&server);
    lock_every(&locker, interval, locks_per_period).await;
    commands(&server) - before
}

/// The mean over this many processes, each with a server of its own.
async fn commands_per_lock((locks_per_period, processes): (u32, u32)) -> u64 {
    let counts = join_all((0..processes).map(|_| count_commands(locks_per_period))).await;
    counts.iter().sum::<u64>().div_ceil((locks_per_period * processes).into())
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_of_half_a_second_costs_no_heartbeat_of_its_own() {
    // A lock costs more if a periodic heartbeat falls into it, so rare locks need a larger sample.
    let loads = [(600, 1), (120, 1), (6, 12)];
    let [busy, steady, occasional] = join_all(loads.map(commands_per_lock)).await[..] else {
        unreachable!()
    };

    assert!(busy <= 11, "{busy} commands at ten locks a second");
    assert!(steady <= 20, "{steady} commands at two locks a second");
    assert!(occasional <= 85, "{occasional} commands at one lock in ten seconds");
}
