//! Measures the throughput of uncontended acquire and release pairs.

mod rate;

use std::{sync::Arc, time::Duration};

use leasehold::{Locker, Runtime, async_trait};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::RedisServer;

use self::rate::{Keys, interleaved};
use crate::{
    Outcome,
    bare::Bare,
    delay,
    effort::Effort,
    lock::Pairs,
    measure,
    report::{Machine, Row, Table, Target},
};

/// The number of concurrent tasks in each column.
pub(crate) const TASKS: [usize; 4] = [1, 16, 64, 256];

/// The target throughput on reused keys, relative to the bare commands. A single task has no
/// target.
const FINISH_TARGETS: [f64; 4] = [0.0, 0.7, 0.9, 0.95];
const DROPPED_TARGETS: [f64; 4] = [0.0, 0.9, 0.9, 0.95];

#[async_trait]
impl Pairs for Bare {
    async fn pair(&self, key: &str) -> Outcome<()> {
        let id = self.take(key).await?.ok_or("a key was not free")?;
        self.release(key, &id).await
    }
}

#[async_trait]
impl Pairs for Locker {
    async fn pair(&self, key: &str) -> Outcome<()> {
        Ok(self.acquire(key).await?.finish().await?)
    }
}

/// Releases by dropping the guard, which does not wait for the response.
struct Dropping(Locker);

#[async_trait]
impl Pairs for Dropping {
    async fn pair(&self, key: &str) -> Outcome<()> {
        drop(self.0.acquire(key).await?);
        Ok(())
    }

    /// This pair is sent after the pending releases.
    async fn settle(&self) -> Outcome<()> {
        self.0.pair("last").await
    }
}

/// The throughput of one subject, by number of tasks and then by round.
type Rates = Vec<Vec<f64>>;

pub(crate) async fn bench(machine: &Machine, effort: Effort) -> Outcome<Table> {
    let server = RedisServer::start();
    let url = server.tcp_url();
    let on_callers_executor =
        RedisBackend::builder(&url).runtime(Runtime::tokio()).connect().await?;
    let mut all = subjects(&url).await?;
    all.push(Arc::new(Locker::new(on_callers_executor)));
    #[cfg(feature = "peers")]
    {
        all.push(Arc::new(crate::peers::rslock(&url)));
        all.push(Arc::new(crate::peers::distributed_lock(&url).await?));
    }
    let direct = rates(&all, Keys::Reused, effort).await?;
    let proxy = delay::start_proxy(server.listen(), Duration::from_micros(500))?;
    let delayed = subjects(&format!("redis://{proxy}")).await?;
    let delayed = rates(&delayed, Keys::Reused, effort).await?;
    // Last, since the records of fresh keys expire during whatever follows.
    let fresh = rates(&all[..3], Keys::Fresh, effort).await?;

    let lowered = |by: f64, targets: [f64; 4]| targets.map(|target| Target::AtLeast(target - by));
    let mut rows = vec![
        ratio_row("`finish`", &direct[1], &direct[0]).targets(lowered(0.0, FINISH_TARGETS)),
        ratio_row("`finish`, fresh keys", &fresh[1], &fresh[0])
            .targets(lowered(0.1, FINISH_TARGETS)),
        ratio_row("`finish`, 0.5 ms added", &delayed[1], &delayed[0]),
        ratio_row("`finish`, `Runtime::tokio()`", &direct[3], &direct[0]),
        ratio_row("guard dropped", &direct[2], &direct[0]).targets(lowered(0.0, DROPPED_TARGETS)),
        ratio_row("guard dropped, fresh keys", &fresh[2], &fresh[0])
            .targets(lowered(0.1, DROPPED_TARGETS)),
        ratio_row("guard dropped, 0.5 ms added", &delayed[2], &delayed[0]),
    ];
    if let [_, finish, _, _, rslock, distributed_lock] = &direct[..] {
        let targets = lowered(0.0, [0.0, 0.0, 1.2, 1.2]);
        rows.push(ratio_row("`finish` ÷ rslock", finish, rslock).targets(targets));
        rows.push(ratio_row("`finish` ÷ distributed-lock", finish, distributed_lock));
    }
    rows.push(Row::new("bare, pairs/s", direct[0].iter().cloned().map(measure::median)));
    let columns = TASKS.map(|tasks| format!("{tasks} task{}", if tasks == 1 { "" } else { "s" }));
    Ok(Table::new(
        format!("Uncontended throughput, {}", machine.major_server()),
        machine,
        columns,
        rows,
    ))
}

/// The subjects to compare: the bare commands, `finish` and a dropped guard, on default settings.
async fn subjects(url: &str) -> Outcome<Vec<Arc<dyn Pairs>>> {
    let locker = Locker::new(RedisBackend::connect(url).await?);
    let bare = Bare::connect(url).await?;
    Ok(vec![Arc::new(bare), Arc::new(locker.clone()), Arc::new(Dropping(locker))])
}

async fn rates(subjects: &[Arc<dyn Pairs>], keys: Keys, effort: Effort) -> Outcome<Vec<Rates>> {
    let mut all = vec![Rates::new(); subjects.len()];
    for tasks in TASKS {
        for (rates, rounds) in all.iter_mut().zip(interleaved(subjects, tasks, keys, effort).await?)
        {
            rates.push(rounds);
        }
    }
    Ok(all)
}

/// For each number of tasks, the median of the rounds' ratios.
fn ratio_row(name: &str, ours: &Rates, theirs: &Rates) -> Row {
    let ratio = |(ours, theirs): (&Vec<f64>, &Vec<f64>)| {
        measure::median(ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect())
    };
    Row::new(name, ours.iter().zip(theirs).map(ratio))
}
