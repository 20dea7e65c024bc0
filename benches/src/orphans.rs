//! A thousand acquisitions dropped at random moments: what stays behind.

use std::time::{Duration, Instant};

use futures::FutureExt as _;
use leasehold::Locker;
use leasehold_redis::RedisBackend;
use leasehold_test_servers::RedisServer;

use crate::{
    Outcome, measure,
    report::{Report, Target},
};

const DROPS: u64 = 1_000;
const KEYS: u64 = 50;
/// The latest drop comes after this many times what an acquisition usually takes.
const LATEST: f64 = 3.0;

pub(crate) async fn bench(report: &mut Report) -> Outcome<()> {
    let server = RedisServer::start();
    let locker = Locker::new(RedisBackend::connect(server.url()).await?);
    let latest = usual_time(&locker).await?.mul_f64(LATEST);
    let mut granted = 0;
    for n in 0..DROPS {
        let request = locker.lock(format!("orphan:{}", n % KEYS)).wait(Duration::from_secs(5));
        let mut acquiring = Box::pin(request.acquire());
        let drop_at = Instant::now() + latest.mul_f64(locker.runtime().entropy().unit());
        if (&mut acquiring).now_or_never().is_some() {
            return Err("an acquisition ended before it was sent".into());
        }
        // A timer is too coarse for this.
        while Instant::now() < drop_at {
            std::thread::yield_now();
        }
        // Half of them show how far they have come. The others are dropped with their answer
        // unread.
        if n % 2 == 0 {
            granted += u64::from(acquiring.now_or_never().transpose()?.is_some());
        }
    }
    tokio::time::sleep(Duration::from_millis(200)).await;
    let mut orphans = 0;
    for n in 0..KEYS {
        let state = locker.inspect(format!("orphan:{n}")).await?;
        orphans += state.leases.len() + state.waiters.len();
    }
    let share = granted as f64 / (DROPS / 2) as f64;
    report.shown("orphans/drops that came after the grant".into(), share, "share");
    report.judged(
        "orphans/leases and waiters left behind".into(),
        orphans as f64,
        "left",
        Target::AtMost(0.0),
    );
    Ok(())
}

/// The median time of an acquisition of a free key.
async fn usual_time(locker: &Locker) -> Outcome<Duration> {
    let mut seconds = Vec::new();
    for _ in 0..100 {
        let began = Instant::now();
        let guard = locker.acquire("usual").await?;
        seconds.push(began.elapsed().as_secs_f64());
        guard.finish().await?;
    }
    Ok(Duration::from_secs_f64(measure::median(seconds)))
}
