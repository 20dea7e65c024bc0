//! Waiters share the connections of their process.

use std::time::Duration;

use futures::future::join_all;
use leasehold::Locker;
use leasehold_redis::RedisBackend;
use leasehold_test_servers::RedisServer;

use crate::{
    Outcome,
    effort::Effort,
    measure,
    report::{Report, Target},
};

/// One that carries commands, one that listens, and one for long answers.
const FEW: f64 = 3.0;

pub(super) async fn bench(report: &mut Report, effort: Effort) -> Outcome<()> {
    let waiters = effort.pick(500, 20);
    let server = RedisServer::start();
    let url = server.tcp_url();
    let before = measure::info(&url, "clients", "connected_clients").await?;
    let locker = Locker::typed(RedisBackend::connect(&url).await?);
    let held = locker.acquire("crowded").await?;
    let waiting = (0..waiters).map(|_| async {
        let wait = locker.lock("crowded").wait(Duration::from_secs(60));
        wait.acquire().await?.release().await
    });
    let (outcomes, during) = futures::future::join(join_all(waiting), async {
        while locker.inspect("crowded").await?.waiters.len() < waiters {}
        let during = measure::info(&url, "clients", "connected_clients").await?;
        held.release().await?;
        Outcome::Ok(during)
    })
    .await;
    outcomes.into_iter().collect::<leasehold::Result<Vec<_>>>()?;
    report.judged(
        format!("grants/connections of a process while {waiters} wait"),
        (during? - before) as f64,
        "connections",
        Target::AtMost(FEW),
    );
    Ok(())
}
