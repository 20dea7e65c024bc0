//! A crowd that comes at once, each for another key.

use std::{sync::Arc, time::Duration};

use leasehold::{Locker, async_trait};
use leasehold_redis::RedisBackend;

use crate::{
    Outcome,
    effort::Effort,
    measure,
    report::{Report, Target},
    subject::{Bare, Connection, Pairs},
};

/// Waits for the key, as callers do who have time.
struct Waiting(Locker<RedisBackend>);

#[async_trait]
impl Pairs for Waiting {
    async fn pair(&self, name: &str) -> Outcome<()> {
        self.0.lock(name).wait(Duration::from_secs(60)).await?.release().await?;
        Ok(())
    }
}

/// Everybody gets in, in about the time that the same client takes for the bare commands.
pub(super) async fn bench(report: &mut Report, url: &str, effort: Effort) -> Outcome<()> {
    let crowd = effort.pick(32_000, 2_000);
    let bare: Arc<dyn Pairs> = Arc::new(Bare::raw(Connection::open(url).await?));
    let ours: Arc<dyn Pairs> = Arc::new(Waiting(Locker::typed(RedisBackend::connect(url).await?)));
    let (mut ratios, mut failed) = (Vec::new(), 0);
    for _ in 0..effort.rounds() {
        let (seconds, _) = rush(&bare, crowd).await?;
        let (ours, failures) = rush(&ours, crowd).await?;
        ratios.push(ours / seconds);
        failed += failures;
    }
    let name = |what: &str| format!("acquire/{crowd} tasks at once/{what}");
    report.judged(name("pairs that failed"), failed as f64, "pairs", Target::AtMost(0.0));
    report.shown(name("time over raw"), measure::median(ratios), "ratio");
    Ok(())
}

/// For how many seconds, and how many failed.
async fn rush(subject: &Arc<dyn Pairs>, crowd: u64) -> Outcome<(f64, u64)> {
    let began = measure::now_ns();
    let tasks: Vec<_> = (0..crowd)
        .map(|task| {
            let subject = Arc::clone(subject);
            tokio::spawn(async move { subject.pair(&format!("crowd:{task}")).await })
        })
        .collect();
    let mut failed = 0;
    for task in tasks {
        failed += u64::from(task.await?.is_err());
    }
    Ok(((measure::now_ns() - began) as f64 / 1e9, failed))
}
