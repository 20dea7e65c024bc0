//! How long the server works at a time, for a key that a crowd waits for.

use std::time::Duration;

use futures::future::join_all;
use leasehold::Locker;
use leasehold_redis::RedisBackend;
use leasehold_test_servers::RedisServer;

use crate::{
    Outcome,
    effort::Effort,
    report::{Report, Target},
};

/// How often a key is asked for in vain, and read.
const CALLS: usize = 100;

pub(super) async fn bench(report: &mut Report, effort: Effort) -> Outcome<()> {
    let waiters = effort.pick(1_000, 20);
    let server = RedisServer::start_with(&["--slowlog-max-len", "100000"]);
    let backend = RedisBackend::connect(server.url()).await?;
    let locker = Locker::typed(backend);
    let held = locker.acquire("crowded").await?;
    let waiting = (0..waiters).map(|_| async {
        let wait = locker.lock("crowded").wait(Duration::from_secs(60));
        wait.acquire().await?.release().await
    });
    let calls = async {
        while locker.inspect("crowded").await?.waiters.len() < waiters {}
        // From here on each command is noted, with the time that it took.
        server.command(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
        for _ in 0..CALLS {
            locker.try_acquire("crowded").await?;
            locker.summary("crowded").await?;
        }
        held.release().await
    };
    let (outcomes, called) = futures::future::join(join_all(waiting), calls).await;
    called?;
    outcomes.into_iter().collect::<leasehold::Result<Vec<_>>>()?;
    let noted = server.command(&["SLOWLOG", "GET", "-1"]).list().into_iter();
    let mut took: Vec<_> = noted.map(|entry| entry.list().remove(2).int()).collect();
    took.sort_unstable();
    let at = |share: usize| took.get(took.len() * share / 1_000).copied().unwrap_or_default();
    let row =
        |what: &str| format!("grants/{waiters} waiters/time of the server for a command, {what}");
    report.shown(row("p50"), at(500) as f64, "µs");
    report.judged(row("p99.9"), at(999) as f64, "µs", Target::AtMost(1_000.0));
    Ok(())
}
