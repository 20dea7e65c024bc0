//! Tests the rejection of two jobs with one name.
#![allow(clippy::disallowed_methods, reason = "the tests run on tokio's paused time")]

use std::{
    future::{Ready, ready},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold::{
    Config, Effect, ErrorKind, Job, JobOutcome, Lease, LockBackend, Locker, Result, wrap::Prefix,
};
use leasehold_memory::MemoryBackend;
use leasehold_test_servers::Log;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::PERIOD;
use crate::support::{secs, spawn};

const DAY: Duration = secs(86_400);

/// Runs the jobs side by side for three periods, and returns the indexes of the rejected ones.
async fn rejected(jobs: impl IntoIterator<Item = Job>) -> Vec<usize> {
    let loops: Vec<_> = jobs.into_iter().map(|job| spawn(run(job))).collect();
    sleep(PERIOD * 3).await;

    let mut rejected = Vec::new();
    for (index, task) in loops.into_iter().enumerate() {
        task.abort();
        if let Ok(Err(error)) = task.await {
            assert_eq!(error.argument(), Some("name"), "{error}");
            rejected.push(index);
        }
    }
    rejected
}

async fn run(job: Job) -> Result<()> {
    job.run(async |_, _| Result::<()>::Ok(())).await
}

fn daily_at(job: Job, offset: Duration) -> Job {
    job.calendar(move |after| {
        let elapsed = after.duration_since(UNIX_EPOCH).ok()?.checked_sub(offset)?;
        let days = u32::try_from(elapsed.as_secs() / DAY.as_secs()).ok()?;
        Some(UNIX_EPOCH + DAY * (days + 1) + offset)
    })
}

fn count_run(runs: &AtomicU32) -> Ready<Result<()>> {
    runs.fetch_add(1, Relaxed);
    ready(Ok(()))
}

#[tokio::test(start_paused = true)]
async fn second_job_is_rejected_and_the_first_keeps_running() {
    let log = Log::start();
    let job = Locker::new(MemoryBackend::paused()).job("orders", PERIOD);
    let runs = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&runs);
    let first_line = line!() + 1;
    spawn(job.run(move |_, _| count_run(&counted)));
    let second = spawn(job.run(async |_, _| -> Result<()> { panic!("the second job has run") }));

    sleep(PERIOD * 5 / 2).await;
    assert!(second.is_finished());
    let error = second.await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Invalid, Effect::None));
    assert!(error.to_string().contains(&format!("{}:{first_line}:", file!())), "{error}");
    assert_eq!((runs.load(Relaxed), log.count("ERROR job ended")), (3, 1));
}

#[tokio::test(start_paused = true)]
async fn other_work_from_one_generic_helper_is_rejected() {
    async fn bill(_: Lease, _: SystemTime) -> Result<()> {
        ready(Ok(())).await
    }
    async fn ship(_: Lease, _: SystemTime) -> Result<()> {
        ready(Ok(())).await
    }
    fn start<F: Future<Output = Result<()>> + Send + 'static>(
        job: &Job,
        work: impl Fn(Lease, SystemTime) -> F + Send + 'static,
    ) -> tokio::task::JoinHandle<Result<()>> {
        spawn(job.run(work))
    }

    let job = Locker::new(MemoryBackend::paused()).job("orders", PERIOD);
    let loops = [start(&job, bill), start(&job, ship), start(&job, bill)];

    sleep(PERIOD).await;
    assert_eq!(loops.map(|task| task.is_finished()), [false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn other_schedules_are_rejected_across_clones() {
    let locker = Locker::new(MemoryBackend::paused());
    let job = |period| Locker::clone(&locker).job("orders", period);

    assert_eq!(rejected([job(PERIOD), job(DAY), job(PERIOD), job(DAY * 7)]).await, [1, 3]);
    assert_eq!(rejected([job(DAY), job(DAY).offset(PERIOD)]).await, [1]);
    assert_eq!(rejected([PERIOD, PERIOD * 2].map(|at| daily_at(job(DAY), at))).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn one_job_can_be_started_several_times() {
    let locker = Locker::new(MemoryBackend::paused());
    let job = locker.job("orders", DAY);
    let shifted = job.clone().offset(PERIOD);

    assert_eq!(rejected([job.clone(), job.clone().until_done().offset(secs(0))]).await, [0; 0]);
    assert_eq!(rejected([shifted.clone(), shifted, daily_at(job, PERIOD)]).await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn other_names_or_prefixes_are_accepted() {
    let server = MemoryBackend::paused();
    let [shop, billing] = ["shop:", "billing:"]
        .map(|prefix| Locker::new(Prefix::new(server.clone(), prefix).unwrap()));

    let jobs = [shop.job("orders", PERIOD), shop.job("report", DAY), billing.job("orders", DAY)];
    assert_eq!(rejected(jobs).await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn once_can_share_the_name_of_a_loop() {
    let locker = Locker::new(MemoryBackend::paused());
    let running = spawn(run(locker.job("orders", PERIOD)));

    // The loop starts during the first call, and is running when the second begins.
    for id in ["first", "second"] {
        let once = locker.job("orders", DAY).once(id, async |_| {
            sleep(secs(60)).await;
            Result::<()>::Ok(())
        });
        assert!(matches!(once.await, Ok(JobOutcome::Ran(Ok(())))));
    }
    assert!(!running.is_finished());
}

#[tokio::test(start_paused = true)]
async fn dropped_or_panicked_loop_can_be_replaced() {
    let locker = Locker::new(MemoryBackend::paused());

    assert_eq!(rejected([locker.job("orders", PERIOD)]).await, [0; 0]);
    assert_eq!(rejected([locker.job("orders", DAY)]).await, [0; 0]);

    let panicking = locker.job("orders", PERIOD).run(async |_, _| -> Result<()> { panic!("bad") });
    assert!(spawn(panicking).await.unwrap_err().is_panic());
    assert_eq!(rejected([locker.job("orders", DAY)]).await, [0; 0]);
}

/// An executor may poll the new task before it drops the aborted one.
#[tokio::test(start_paused = true)]
async fn new_loop_begins_as_soon_as_the_aborted_one_is_dropped() {
    let locker = Locker::new(MemoryBackend::paused());
    let old = spawn(run(locker.job("orders", DAY)));
    sleep(PERIOD).await;

    let runs = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&runs);
    spawn(locker.job("orders", PERIOD).run(move |_, _| count_run(&counted)));
    sleep(secs(2)).await;
    assert_eq!(runs.load(Relaxed), 0);

    old.abort();
    sleep(secs(1)).await;
    assert_eq!(runs.load(Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn stopped_loop_can_be_replaced_while_its_last_run_finishes() {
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
    assert_eq!(rejected([locker.job("orders", DAY), old]).await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn ended_loops_do_not_keep_the_locker_alive() {
    let backend: Arc<dyn LockBackend> = Arc::new(MemoryBackend::paused());
    let locker = Locker::from_arc(Arc::clone(&backend), Config::default());
    assert_eq!(rejected([PERIOD, DAY].map(|period| locker.job("orders", period))).await, [1]);

    drop(locker);
    sleep(PERIOD).await;
    assert_eq!(Arc::strong_count(&backend), 1);
}
