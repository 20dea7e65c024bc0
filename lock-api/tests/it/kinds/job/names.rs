//! Tests the warning about two schedules under one name.
#![allow(clippy::disallowed_methods, reason = "the tests run on tokio's paused time")]

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use futures::future::join_all;
use leasehold::{Config, Job, JobOutcome, LockBackend, Locker, Result, wrap::Prefix};
use leasehold_memory::MemoryBackend;
use leasehold_test_servers::Log;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::PERIOD;
use crate::support::{secs, spawn};

const WARNING: &str = "WARN job name has two schedules";
const DAY: Duration = secs(86_400);

/// Runs the jobs side by side for three periods, and returns how often they warned.
async fn count_warnings(jobs: impl IntoIterator<Item = Job>) -> usize {
    let log = Log::start();
    let loops = join_all(jobs.into_iter().map(run));
    timeout(PERIOD * 3, loops).await.unwrap_err();
    log.count(WARNING)
}

async fn run(job: Job) -> Result<()> {
    job.run(async |_, _| Result::<()>::Ok(())).await
}

#[tokio::test(start_paused = true)]
async fn different_periods_or_offsets_warn_once_across_clones() {
    let locker = Locker::new(MemoryBackend::paused());
    let job = |period| Locker::clone(&locker).job("orders", period);

    assert_eq!(count_warnings([job(PERIOD), job(DAY), job(DAY * 7)]).await, 1);
    assert_eq!(count_warnings([job(DAY), job(DAY).offset(PERIOD)]).await, 1);
}

#[tokio::test(start_paused = true)]
async fn warning_names_the_job_and_ends_neither_loop() {
    let log = Log::start();
    let locker = Locker::new(MemoryBackend::paused());

    let loops = [PERIOD, DAY].map(|period| spawn(run(locker.job("orders", period))));
    sleep(PERIOD * 2).await;

    let warnings: Vec<_> = log.take().into_iter().filter(|line| line.starts_with("WARN")).collect();
    assert!(matches!(&warnings[..], [line] if line.ends_with("key=orders")), "{warnings:?}");
    assert!(loops.iter().all(|task| !task.is_finished()));
}

#[tokio::test(start_paused = true)]
async fn equal_schedules_do_not_warn() {
    let locker = Locker::new(MemoryBackend::paused());
    let job = locker.job("orders", DAY);
    let shifted = job.clone().offset(PERIOD);
    let calendar = job.clone().calendar(|after| {
        let elapsed = after.duration_since(UNIX_EPOCH).ok()?.checked_sub(PERIOD)?;
        let days = u32::try_from(elapsed.as_secs() / DAY.as_secs()).ok()?;
        Some(UNIX_EPOCH + DAY * (days + 1) + PERIOD)
    });

    assert_eq!(count_warnings([job.clone(), job.until_done().offset(secs(0))]).await, 0);
    assert_eq!(count_warnings([shifted.clone(), shifted, calendar]).await, 0);
}

#[tokio::test(start_paused = true)]
async fn other_names_or_prefixes_do_not_warn() {
    let server = MemoryBackend::paused();
    let [shop, billing] = ["shop:", "billing:"]
        .map(|prefix| Locker::new(Prefix::new(server.clone(), prefix).unwrap()));

    let jobs = [shop.job("orders", PERIOD), shop.job("report", DAY), billing.job("orders", DAY)];
    assert_eq!(count_warnings(jobs).await, 0);
}

#[tokio::test(start_paused = true)]
async fn once_does_not_warn() {
    let log = Log::start();
    let locker = Locker::new(MemoryBackend::paused());
    spawn(run(locker.job("orders", PERIOD)));

    // The loop starts during the first call, and is running when the second begins.
    for id in ["first", "second"] {
        let once = locker.job("orders", DAY).once(id, async |_| {
            sleep(secs(1)).await;
            Result::<()>::Ok(())
        });
        assert!(matches!(once.await, Ok(JobOutcome::Ran(Ok(())))));
    }
    assert_eq!(log.count(WARNING), 0);
}

#[tokio::test(start_paused = true)]
async fn replacing_a_dropped_or_panicked_loop_does_not_warn() {
    let locker = Locker::new(MemoryBackend::paused());

    assert_eq!(count_warnings([locker.job("orders", PERIOD)]).await, 0);
    assert_eq!(count_warnings([locker.job("orders", DAY)]).await, 0);

    let panicking = locker.job("orders", PERIOD).run(async |_, _| -> Result<()> { panic!("bad") });
    assert!(spawn(panicking).await.unwrap_err().is_panic());
    assert_eq!(count_warnings([locker.job("orders", DAY)]).await, 0);
}

#[tokio::test(start_paused = true)]
async fn stopped_loop_does_not_warn_while_its_last_run_finishes() {
    let locker = Locker::new(MemoryBackend::paused());
    let stop = CancellationToken::new();
    let old = locker.job("orders", PERIOD).stop_on(&stop);
    let old_loop = spawn(old.run(async |_, _| {
        sleep(secs(60)).await;
        Result::<()>::Ok(())
    }));
    sleep(secs(1)).await;

    stop.cancel();
    assert!(!old_loop.is_finished());
    assert_eq!(count_warnings([locker.job("orders", DAY), old]).await, 0);
}

#[tokio::test(start_paused = true)]
async fn ended_loops_do_not_keep_the_locker_alive() {
    let backend: Arc<dyn LockBackend> = Arc::new(MemoryBackend::paused());
    let locker = Locker::from_arc(Arc::clone(&backend), Config::default());
    assert_eq!(count_warnings([PERIOD, DAY].map(|period| locker.job("orders", period))).await, 1);

    drop(locker);
    sleep(PERIOD).await;
    assert_eq!(Arc::strong_count(&backend), 1);
}
