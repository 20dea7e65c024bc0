//! What is counted of jobs.

use leasehold::{Job, Locker};
use leasehold_memory::MemoryBackend;

use super::{Seen, seen};
use crate::support::{secs, spawn};

#[tokio::test(start_paused = true)]
async fn each_period_counts_once_by_its_outcome() {
    seen(async |mut seen| {
        let job = Locker::typed(MemoryBackend::new()).job("bill", secs(60));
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
            assert_eq!(seen.count(&format!("job_runs_total {outcome}")), 1, "{outcome}");
        }
    })
    .await;
}

/// What the gauges `pending`, `working` and `done_until` were set to since the last call, or 0.
fn gauges(seen: &mut Seen) -> [f64; 3] {
    let gauges = std::mem::take(&mut seen.look().gauges);
    ["pending", "working", "done_until"].map(|name| {
        gauges.get(&format!("job_{name}_timestamp_seconds bills")).copied().unwrap_or_default()
    })
}

/// Starts a host whose periods begin at 100 s and 400 s.
fn start(locker: &Locker, mode: fn(Job) -> Job, work_seconds: u64, output: Result<(), u8>) {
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

#[tokio::test]
async fn a_success_is_shown_by_its_host_and_with_until_done_by_a_later_one_too() {
    let modes: [fn(Job) -> Job; 2] = [|job| job, Job::until_done];
    for (mode, known_to_later_host) in modes.into_iter().zip([0.0, 400.0]) {
        seen(async |mut seen| {
            let (server, clock) = MemoryBackend::manual(1);
            let locker = Locker::new(server);
            start(&locker, mode, 20, Ok(()));
            clock.settle().await;
            assert_eq!(gauges(&mut seen), [100.0, 0.0, 0.0]);

            clock.advance(secs(110)).await;
            assert_eq!(gauges(&mut seen), [100.0, 100.0, 0.0]);
            clock.advance(secs(20)).await;
            assert_eq!(gauges(&mut seen), [400.0, 0.0, 400.0]);

            start(&locker, mode, 20, Ok(()));
            clock.settle().await;
            assert_eq!(gauges(&mut seen), [400.0, 0.0, known_to_later_host]);
        })
        .await;
    }
}

#[tokio::test]
async fn work_that_has_failed_or_hangs_stays_pending_and_is_not_shown_as_working() {
    let stays_pending = async |mode, work_seconds, second| {
        seen(async |mut seen| {
            let (server, clock) = MemoryBackend::manual(1);
            start(&Locker::new(server), mode, work_seconds, Err(0));
            clock.advance(secs(second)).await;
            assert_eq!(gauges(&mut seen), [100.0, 0.0, 0.0]);
        })
        .await;
    };
    stays_pending(Job::until_done as fn(Job) -> Job, 20, 130).await;
    stays_pending(|job| job, 20, 390).await;
    stays_pending(|job| job, 9_000, 410).await;
}
