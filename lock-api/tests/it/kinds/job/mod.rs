//! Tests periodic jobs. The manual clock starts at the beginning of a period.

mod calendar;
mod clocks;
mod deployments;
mod faults;
mod names;
mod once;
mod record;
mod schedule_change;
mod termination;
mod timeline;

use std::{
    sync::{Arc, Mutex},
    time::{Duration, UNIX_EPOCH},
};

use leasehold::{Job, Locker, Result, Timestamp, VirtualClock};
use leasehold_memory::MemoryBackend;
use leasehold_test_servers::Log;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::support::{Faults, FaultyBackend, secs, spawn};

const PERIOD: Duration = secs(300);

/// Hosts that run the same job on one server, and a record of their runs.
struct Fleet {
    server: MemoryBackend,
    clock: VirtualClock,
    work: Arc<Mutex<Work>>,
}

#[derive(Default)]
struct Work {
    duration: Duration,
    /// The number of runs that have yet to fail.
    failures: u32,
    /// The period and the start time of each run, in seconds.
    started: Vec<(u64, u64)>,
    completed: Vec<u64>,
}

struct Host {
    locker: Locker,
    faults: Arc<Faults>,
    task: JoinHandle<Result<()>>,
}

impl Fleet {
    fn with_work_of(duration: Duration) -> Self {
        let (server, clock) = MemoryBackend::manual(1);
        Self { server, clock, work: Arc::new(Mutex::new(Work { duration, ..Work::default() })) }
    }

    async fn start(&self, configure: impl FnOnce(Job) -> Job) -> Host {
        let backend = FaultyBackend::new(self.server.clone());
        let faults = Arc::clone(&backend.faults);
        let locker = Locker::new(backend);
        let task = self.spawn(configure(locker.job("report", PERIOD)), &locker);
        self.clock.settle().await;
        Host { locker, faults, task }
    }

    fn spawn(&self, job: Job, locker: &Locker) -> JoinHandle<Result<()>> {
        let work = Arc::clone(&self.work);
        let runtime = locker.runtime().clone();
        spawn(async move {
            job.run(async |_, start| {
                let period = start.duration_since(UNIX_EPOCH)?.as_secs();
                let second = runtime.now().since(Timestamp::ORIGIN).as_secs();
                work.lock().unwrap().started.push((period, second));

                let duration = work.lock().unwrap().duration;
                runtime.sleep(duration).await;

                let mut work = work.lock().unwrap();
                if work.failures > 0 {
                    work.failures -= 1;
                    return Err::<_, Box<dyn std::error::Error>>("out of paper".into());
                }
                work.completed.push(period);
                Ok(())
            })
            .await
        })
    }

    fn started(&self) -> Vec<(u64, u64)> {
        self.work.lock().unwrap().started.clone()
    }

    fn completed(&self) -> Vec<u64> {
        self.work.lock().unwrap().completed.clone()
    }
}

const fn at_most_once(job: Job) -> Job {
    job
}

const MODES: [fn(Job) -> Job; 2] = [at_most_once, Job::until_done];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_period_runs_once_starting_with_the_current_one() {
    for mode in MODES {
        let fleet = Fleet::with_work_of(secs(5));
        fleet.clock.advance(secs(100)).await;
        for _ in 0..3 {
            fleet.start(mode).await;
        }

        fleet.clock.advance(PERIOD * 2).await;
        assert_eq!(fleet.completed(), [0, 300, 600]);
    }
}

#[tokio::test(start_paused = true)]
async fn periods_follow_the_paused_time_of_tokio() {
    let locker = Locker::new(MemoryBackend::new());
    let starts = Mutex::new(Vec::new());
    let stop = CancellationToken::new();

    let running = locker.job("report", PERIOD).stop_on(&stop).run(async |_, start| {
        starts.lock().unwrap().push(start);
        Result::<()>::Ok(())
    });
    let stopping = async {
        locker.runtime().sleep(PERIOD * 4).await;
        stop.cancel();
    };
    tokio::join!(running, stopping).0.unwrap();

    let starts = starts.into_inner().unwrap();
    assert_eq!(starts[..4], [0, 1, 2, 3].map(|number| starts[0] + PERIOD * number));
}

#[tokio::test]
async fn long_run_delays_the_next_and_all_hosts_warn_of_the_miss() {
    let log = Log::start();
    let fleet = Fleet::with_work_of(secs(700));
    fleet.start(at_most_once).await;
    fleet.start(at_most_once).await;

    fleet.clock.advance(secs(710)).await;
    assert_eq!(fleet.started(), [(0, 0), (600, 700)]);
    assert_eq!(log.count("WARN job missed its period key=report run=\"300\""), 2);
    assert_eq!(log.count("WARN"), 2, "{:#?}", log.lines());
}

#[tokio::test]
async fn stop_on_ends_a_waiting_host_but_lets_a_run_complete() {
    let log = Log::start();
    let fleet = Fleet::with_work_of(secs(60));
    let stop = CancellationToken::new();
    let working = fleet.start(|job| job.stop_on(&stop)).await;
    let waiting = fleet.start(|job| job.stop_on(&stop)).await;

    stop.cancel();
    fleet.clock.settle().await;
    assert!(waiting.task.is_finished() && !working.task.is_finished());

    fleet.clock.advance(secs(60)).await;
    for host in [working, waiting] {
        assert!(host.task.is_finished());
        host.task.await.unwrap().unwrap();
    }
    assert_eq!(fleet.completed(), [0]);
    assert_eq!(log.count("WARN"), 0);
}

#[tokio::test]
async fn run_that_completes_during_shutdown_is_not_repeated() {
    let fleet = Fleet::with_work_of(secs(10));
    let Host { locker, task, .. } = fleet.start(Job::until_done).await;
    fleet.start(Job::until_done).await;

    let shutdown = spawn(async move { locker.shutdown(secs(20)).await });
    fleet.clock.advance(secs(100)).await;
    assert!(shutdown.await.unwrap().is_clean() && task.is_finished());
    task.await.unwrap().unwrap();
    assert_eq!(fleet.started(), [(0, 0)]);
}
