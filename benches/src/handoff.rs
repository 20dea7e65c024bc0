//! Measures the maximum throughput of one contended key, without network latency or work.

use std::{sync::Arc, time::Duration};

use futures::future::try_join_all;

use crate::{
    Outcome,
    design::Design,
    effort::Effort,
    lock::{Kind, Lock},
    measure,
    report::{Machine, Row, Table},
    workers::{self, Workers},
};

/// The hidden first argument of a worker process.
pub(crate) const WORKER: &str = "handoff-worker";

const PROCESSES: usize = 2;
const TASKS_PER_PROCESS: usize = 16;

pub(crate) async fn bench(machine: &Machine, effort: Effort) -> Outcome<Table> {
    let (_server, url) = measure::open_redis().await?;
    let designs = Design::built_in(&[Design::Leasehold, Design::PubSub, Design::Rslock]);
    let time = Duration::from_millis(effort.pick(2_000, 200));

    let mut rates = Vec::new();
    for design in &designs {
        let workers = Workers::start(WORKER, &url, [(design, time); PROCESSES]).await?;
        let grants: u32 = workers.run::<u32>().await?.iter().sum();
        rates.push(f64::from(grants) / time.as_secs_f64());
    }

    let columns = designs.iter().map(Design::to_string);
    let rows = vec![Row::new("locks/s", rates)];
    Ok(Table::new("Contended key without work, maximum throughput", machine, columns, rows))
}

/// Locks and releases the key for the given time, and reports the count.
pub(crate) fn work(arguments: &[String]) -> Outcome<()> {
    let (url, (design, time)) = workers::assignment::<(Design, Duration)>(arguments)?;
    let executor = measure::runtime()?;
    let lock = executor.block_on(design.connect(url, Kind::Exclusive))?;

    let end = workers::wait_for_start()? + measure::ns(time);
    let tasks =
        (0..TASKS_PER_PROCESS).map(|_| executor.spawn(count_grants(Arc::clone(&lock), end)));
    let grants = executor.block_on(try_join_all(tasks))?;

    workers::report(&grants.into_iter().sum::<Outcome<u32>>()?)
}

/// Acquires and releases in a loop, and counts the iterations that finish before `end`.
async fn count_grants(lock: Arc<dyn Lock>, end: u64) -> Outcome<u32> {
    let mut grants = 0;
    loop {
        lock.acquire_and_release("wanted").await?;
        if measure::now_ns() >= end {
            return Ok(grants);
        }
        grants += 1;
    }
}
