//! Tests the metrics of jobs.

use leasehold::{Job, Locker};
use leasehold_memory::MemoryBackend;

use super::{Recorded, with_recorder};
use crate::support::{secs, spawn};

#[tokio::test(start_paused = true)]
async fn each_period_counts_once_by_its_outcome() {
    with_recorder(async |mut recorded| {
        let job = Locker::new(MemoryBackend::new()).job("bill", secs(60));
        let repeated = job.clone().until_done();

        let runs = [
            (&job, "1", Ok(())),
            (&job, "1", Ok(())),
            (&job, "2", Err(0)),
            (&repeated, "3", Err(0)),
        ];
        for (job, id, output) in runs {
            let _outcome = job.once(id, async |_| output).await.unwrap();
        }

        for outcome in ["completed", "elsewhere", "failed", "missed"] {
            assert_eq!(recorded.count(&format!("job_runs_total {outcome}")), 1, "{outcome}");
        }
    })
    .await;
}

/// Returns the values of the gauges `pending`, `working` and `done_until` that were set since the
/// last call, or 0.
fn take_job_gauges(recorded: &mut Recorded) -> [f64; 3] {
    let gauges = std::mem::take(&mut recorded.refresh().gauges);
    ["pending", "working", "done_until"].map(|name| {
        gauges.get(&format!("job_{name}_timestamp_seconds bills")).copied().unwrap_or_default()
    })
}

/// Starts a host whose periods begin at 100 s and 400 s.
fn start_host(locker: &Locker, mode: fn(Job) -> Job, work_seconds: u64, output: Result<(), u8>) {
    let job = mode(locker.job("bill", secs(300)).offset(secs(100)).family("bills"));
    let runtime = locker.runtime().clone();
    spawn(async move {
        job.run(async |_, _| {
            runtime.sleep(secs(work_seconds)).await;
            output
        })
        .await
    });
}

/// The host that ran the job sets the gauge in both modes.
#[tokio::test]
async fn done_until_is_set_by_later_hosts_only_with_until_done() {
    let modes: [fn(Job) -> Job; 2] = [|job| job, Job::until_done];
    for (mode, known_to_later_host) in modes.into_iter().zip([0.0, 400.0]) {
        with_recorder(async |mut recorded| {
            let (server, clock) = MemoryBackend::manual(1);
            let locker = Locker::new(server);
            start_host(&locker, mode, 20, Ok(()));
            clock.settle().await;
            assert_eq!(take_job_gauges(&mut recorded), [100.0, 0.0, 0.0]);

            clock.advance(secs(110)).await;
            assert_eq!(take_job_gauges(&mut recorded), [100.0, 100.0, 0.0]);

            clock.advance(secs(20)).await;
            assert_eq!(take_job_gauges(&mut recorded), [400.0, 0.0, 400.0]);

            start_host(&locker, mode, 20, Ok(()));
            clock.settle().await;
            assert_eq!(take_job_gauges(&mut recorded), [400.0, 0.0, known_to_later_host]);
        })
        .await;
    }
}

/// The job moves 50 s later, just after the new start. Without a new `done_until`, the alert would
/// fire at the old start.
#[tokio::test]
async fn skipped_period_is_done_only_if_the_other_run_has_succeeded() {
    for (output, done_until) in [(Ok(()), 450.0), (Err(0), 0.0)] {
        with_recorder(async |mut recorded| {
            let (server, clock) = MemoryBackend::manual(1);
            start_host(&Locker::new(server.clone()), |job| job, 20, output);
            clock.advance(secs(160)).await;
            take_job_gauges(&mut recorded);

            start_host(&Locker::new(server), |job| job.offset(secs(150)), 20, Ok(()));
            clock.advance(secs(100)).await;
            assert_eq!(recorded.count("job_runs_total elsewhere"), 1);
            assert_eq!(take_job_gauges(&mut recorded), [450.0, 0.0, done_until]);
        })
        .await;
    }
}

#[tokio::test]
async fn failed_or_hung_job_sets_pending_gauge_but_not_working_gauge() {
    let assert_pending = async |mode, work_seconds, at_second| {
        with_recorder(async |mut recorded| {
            let (server, clock) = MemoryBackend::manual(1);
            start_host(&Locker::new(server), mode, work_seconds, Err(0));
            clock.advance(secs(at_second)).await;
            assert_eq!(take_job_gauges(&mut recorded), [100.0, 0.0, 0.0]);
        })
        .await;
    };

    assert_pending(Job::until_done as fn(Job) -> Job, 20, 130).await;
    assert_pending(|job| job, 20, 390).await;
    assert_pending(|job| job, 9_000, 410).await;
}
