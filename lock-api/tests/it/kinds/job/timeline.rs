//! Hosts with their own schedules and clocks, on tokio's paused time. All instants are minutes
//! since the start of the test, which is a midnight.
#![allow(clippy::disallowed_methods, reason = "the tests run on tokio's paused time")]

use std::{
    future::ready,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold::{
    __internal::with_clock, Clock, Job, LockBackend as _, Locker, Result, Runtime, Sleep, Timestamp,
};
use leasehold_memory::MemoryBackend;
use tokio::{task::JoinHandle, time::Instant};

use crate::support::{Faults, FaultyBackend, secs, spawn};

pub(super) const HOUR: i64 = 60;
pub(super) const DAY: i64 = 24 * HOUR;
pub(super) const SKIP_WARNING: &str = "WARN job skips its period key=report";

/// The Unix time of minute 0.
const MIDNIGHT: i64 = 1_798_761_600;

pub(super) fn minutes(count: i64) -> Duration {
    Duration::from_mins(count.try_into().unwrap())
}

pub(super) fn unix_time(minute: i64) -> u64 {
    (MIDNIGHT + minute * 60).try_into().unwrap()
}

fn instant_of(minute: i64) -> SystemTime {
    UNIX_EPOCH + secs(unix_time(minute))
}

fn minute_of(instant: SystemTime) -> i64 {
    let seconds = instant.duration_since(UNIX_EPOCH).unwrap().as_secs();
    (i64::try_from(seconds).unwrap() - MIDNIGHT).div_euclid(60)
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Schedule {
    Every {
        period: i64,
        offset: i64,
    },
    /// These starts, repeated after each `cycle`, with runs that may begin `window` late.
    Calendar {
        starts: &'static [i64],
        cycle: i64,
        window: i64,
    },
    /// A daily calendar that has no start before the `first`.
    DailyFrom {
        first: i64,
    },
}

pub(super) const fn daily_at(offset: i64) -> Schedule {
    Schedule::Every { period: DAY, offset }
}

pub(super) const fn every(period: i64) -> Schedule {
    Schedule::Every { period, offset: 0 }
}

impl Schedule {
    pub(super) fn start_after(self, minute: i64) -> i64 {
        let next = |start: i64, cycle| minute + 1 + (start - minute - 1).rem_euclid(cycle);
        match self {
            Self::Every { period, offset } => next(offset - MIDNIGHT / 60, period),
            Self::DailyFrom { first } => next(first, DAY).max(first),
            Self::Calendar { starts, cycle, .. } => {
                starts.iter().map(|&start| next(start, cycle)).min().unwrap()
            }
        }
    }

    /// How late a run may begin, unless the next start comes sooner.
    pub(super) const fn window(self) -> i64 {
        match self {
            Self::Every { period, .. } => period,
            Self::Calendar { window, .. } => window,
            Self::DailyFrom { .. } => DAY,
        }
    }

    fn job(self, locker: &Locker) -> Job {
        let job = locker.job("report", minutes(self.window()));
        match self {
            Self::Every { offset, .. } => job.offset(minutes(offset)),
            _ => job.calendar(move |after| Some(instant_of(self.start_after(minute_of(after))))),
        }
    }
}

pub(super) struct Timeline {
    pub(super) server: MemoryBackend,
    mode: fn(Job) -> Job,
    began: Instant,
    /// The start of each run's period, and when the run began.
    runs: Arc<Mutex<Vec<(i64, i64)>>>,
}

/// Dropping a host ends its job.
pub(super) struct Host {
    pub(super) faults: Arc<Faults>,
    clock: Arc<SkewedClock>,
    work_fails: Arc<AtomicBool>,
    task: JoinHandle<Result<()>>,
}

impl Host {
    pub(super) fn break_work(&self) {
        self.work_fails.store(true, Relaxed);
    }

    pub(super) fn correct_clock(&self) {
        self.clock.skew.store(0, Relaxed);
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Timeline {
    pub(super) fn new(mode: fn(Job) -> Job) -> Self {
        let server = MemoryBackend::paused_at(instant_of(0));
        Self { server, mode, began: Instant::now(), runs: Arc::default() }
    }

    pub(super) fn start(&self, schedule: Schedule) -> Host {
        self.start_with_skew(schedule, 0)
    }

    /// Starts a host whose clock is ahead by `skew`.
    pub(super) fn start_with_skew(&self, schedule: Schedule, skew: i64) -> Host {
        let runtime = self.server.runtime().clone();
        let clock = Arc::new(SkewedClock { correct: runtime.clone(), skew: skew.into() });
        let mut backend = FaultyBackend::new(self.server.clone());
        backend.runtime = with_clock(runtime, Arc::<SkewedClock>::clone(&clock));
        let faults = Arc::clone(&backend.faults);

        let job = (self.mode)(schedule.job(&Locker::new(backend)));
        let runs = Arc::clone(&self.runs);
        let began = self.began;
        let work_fails = Arc::new(AtomicBool::new(false));
        let fails = Arc::clone(&work_fails);
        let task = spawn(job.run(move |_, start| {
            let now = minute_of(instant_of(0) + began.elapsed());
            runs.lock().unwrap().push((minute_of(start), now));
            ready(if fails.load(Relaxed) { Err("out of paper") } else { Ok(()) })
        }));
        Host { faults, clock, work_fails, task }
    }

    /// Waits for the very instant at which this minute begins.
    pub(super) async fn wait_for_start_of(&self, minute: i64) {
        tokio::time::sleep_until(self.began + minutes(minute)).await;
    }

    /// Waits until one second into this minute, so that the runs which are due have happened.
    pub(super) async fn wait_until(&self, minute: i64) {
        tokio::time::sleep_until(self.began + minutes(minute) + secs(1)).await;
    }

    pub(super) fn take_runs(&self) -> Vec<(i64, i64)> {
        std::mem::take(&mut self.runs.lock().unwrap())
    }

    pub(super) fn take_starts(&self) -> Vec<i64> {
        self.take_runs().into_iter().map(|(start, _)| start).collect()
    }
}

#[derive(Debug)]
struct SkewedClock {
    correct: Runtime,
    skew: AtomicI64,
}

impl Clock for SkewedClock {
    fn now(&self) -> Timestamp {
        self.correct.now()
    }

    fn sleep_until(&self, deadline: Timestamp) -> Sleep {
        self.correct.sleep_until(deadline)
    }

    fn system_time(&self) -> SystemTime {
        let elapsed = self.correct.clock().system_time().duration_since(instant_of(0)).unwrap();
        instant_of(self.skew.load(Relaxed)) + elapsed
    }
}
