//! A host of the periodic jobs that all clients share. Their runs take time, and can fail or panic.

use std::{
    panic::resume_unwind,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::future::{join, join_all};
use leasehold::{Config, ErrorKind, Job, JobOutcome, Lease, Locker};
use tokio_util::sync::CancellationToken;

use super::{Worker, flaky::FlakyBackend};
use crate::{
    client_log::SharedLog,
    jobs::{Calendar, JobKind, JobRun, PERIOD, Period, SkippedRun, TTL},
    rng::SeededRng,
};

/// The most runs of one period that may fail, which leaves time for a successful one.
const MAX_FAILURES: usize = 2;

impl Worker {
    /// Runs one job until the workload ends, and then stops it by a token or by a shutdown.
    pub(super) async fn host(&self, kind: JobKind, mut rng: SeededRng) {
        self.log.lock().end_of_jobs = Some(self.until);

        let stop = CancellationToken::new();
        let locker = match self.workload.has_flaky_marks {
            true => Locker::with_config(
                FlakyBackend::new(self.node.backend(), rng.split()),
                job_config(),
            ),
            false => self.node.locker_with(job_config()),
        };

        let shuts_down = rng.percent(30);
        let job = self.job(&locker, kind.name, kind).family(kind.name).catch_panics();
        let job = if shuts_down { job } else { job.stop_on(&stop) };
        let job = if kind.until_done { job.until_done() } else { job };

        let running = async {
            if !kind.has_loop {
                return self.call_in_each_period(&job, kind, rng).await;
            }
            match self.run_scheduled(&job, kind, rng).await {
                Ok(()) if stop.is_cancelled() => {}
                ended => self.node.fail(format!("the loop of a job has ended: {ended:?}")),
            }
        };
        let stopping = async {
            self.sleep(self.until).await;
            stop.cancel();
            if shuts_down {
                let _report = locker.shutdown(PERIOD).await;
            }
        };
        join(running, stopping).await;
    }

    /// A job with the calendar of this run.
    pub(super) fn job(&self, locker: &Locker, name: &str, kind: JobKind) -> Job {
        let offset = self.workload.calendar.offset();
        let next_start = move |after| {
            let mut seconds = seconds_of(after) + 1..;
            let start = seconds.find(|second| second % PERIOD.as_secs() == offset)?;
            Some(UNIX_EPOCH + Duration::from_secs(start))
        };

        match self.workload.calendar {
            Calendar::Offset => locker.job(name, PERIOD).offset(Duration::from_secs(offset)),
            Calendar::Function if kind.has_loop => {
                // Either the next start ends a period, or there is a gap before that.
                let length = if kind.until_done { PERIOD * 5 } else { PERIOD * 7 / 8 };
                locker.job(name, length).calendar(next_start)
            }
            Calendar::Regular | Calendar::Function => locker.job(name, PERIOD),
        }
    }

    async fn run_scheduled(
        &self,
        job: &Job,
        kind: JobKind,
        mut rng: SeededRng,
    ) -> leasehold::Result<()> {
        let work = |lease, start: SystemTime| {
            let seconds = seconds_of(start);
            if seconds % PERIOD.as_secs() != self.workload.calendar.offset() {
                self.node.fail(format!("a period has an odd start: {seconds}"));
            }
            let period = Period { job: kind, number: seconds / PERIOD.as_secs() };
            self.job_body(period, start, lease, rng.split())
        };
        job.run(work).await
    }

    /// Calls `once` early in each period, as cron does, and again up to three periods later.
    async fn call_in_each_period(&self, job: &Job, kind: JobKind, mut rng: SeededRng) {
        let mut calls = Vec::new();
        for number in 0..self.until.as_secs() / PERIOD.as_secs() {
            let start = Duration::from_secs(number * PERIOD.as_secs());
            let period = Period { job: kind, number };
            for at in
                [start + rng.duration_below(&[10, 2_000]), start + rng.duration_below(&[24_000])]
            {
                if (self.now()..self.until).contains(&at) {
                    calls.push(self.call_once(job, period, at, rng.split()));
                }
            }
        }
        join_all(calls).await;
    }

    async fn call_once(&self, job: &Job, period: Period, at: Duration, mut rng: SeededRng) {
        self.sleep_until(at).await;
        let requested_at = self.now();
        let start = self.wall_time();

        // A run that has begun must continue after a stop, and be marked.
        let stop = CancellationToken::new();
        let is_stopped = rng.percent(15) && requested_at + PERIOD < self.until;
        let job = if is_stopped { job.clone().stop_on(&stop) } else { job.clone() };
        let work = |lease| {
            stop.cancel();
            self.job_body(period, start, lease, rng.split())
        };

        match job.once(&period.number.to_string(), work).await {
            Ok(JobOutcome::DoneElsewhere) => {
                let skip = SkippedRun {
                    period,
                    host: self.process,
                    requested_at,
                    responded_at: self.now(),
                };
                self.log.lock().skipped_runs.push(skip);
            }
            // Only jobs use these keys, so a job must wait for the blocker throughout its period.
            Ok(JobOutcome::Blocked(by)) if self.now() < requested_at + PERIOD * 98 / 100 => {
                self.node.fail(format!("a job has given up within its period: {by}"));
            }
            Err(error)
                if !stop.is_cancelled()
                    && error.kind() != ErrorKind::Closed
                    && self.now() < requested_at + PERIOD * 98 / 100 =>
            {
                self.node.fail(format!("a job has given up before its work: {error}"));
            }
            _ => {}
        }
    }

    /// The body of every job. It records the run, takes a random time, and sometimes fails.
    async fn job_body(
        &self,
        period: Period,
        start: SystemTime,
        lease: Lease,
        mut rng: SeededRng,
    ) -> Result<(), &'static str> {
        let since_start = self.wall_time().duration_since(start).ok();
        let length = match rng.in_range(0..100) {
            0..4 => PERIOD * 9 / 4,
            // The run ends just before the next period.
            4..9 => PERIOD - rng.duration_below(&[1_000]),
            _ => rng.duration_below(&[50, 700]),
        };
        self.node.say(format!(
            "job {} works on period {} for {length:?}",
            period.job.name, period.number
        ));

        let (active_run, earlier_runs) = {
            let job_runs = &mut self.log.lock().job_runs;
            let earlier_runs = job_runs.iter().filter(|run| run.period == period).count();
            let has_rival = job_runs.iter().any(|run| {
                run.period.job == period.job && run.lease.as_ref().is_some_and(Lease::is_valid)
            });
            job_runs.push(JobRun {
                period,
                host: self.process,
                began: self.now(),
                length,
                lease: Some(lease.clone()),
                overlaps: has_rival && lease.is_valid(),
                delay: since_start.unwrap_or_default(),
                is_early: since_start.is_none(),
                failed: None,
                succeeded: None,
            });
            (ActiveRun { log: &self.log, index: job_runs.len() - 1 }, earlier_runs)
        };

        let fails = earlier_runs < MAX_FAILURES && rng.percent(45);
        if fails && length < PERIOD / 2 && !self.workload.is_simple && rng.percent(15) {
            self.revoke_own_lease(&active_run, &lease).await;
        }

        self.sleep(length).await;
        if !lease.is_valid() {
            self.node.fail("the work of a job has outlived its lease");
        }

        if fails {
            self.log.lock().job_runs[active_run.index].failed = Some(self.now());
            if rng.percent(30) {
                // Unlike `panic!`, this prints nothing.
                resume_unwind(Box::new("the work has panicked"));
            }
            return Err("the work has failed");
        }

        self.log.lock().job_runs[active_run.index].succeeded = Some(self.now());
        Ok(())
    }

    /// Revokes the run's lease, as an operator might. The next run can then begin immediately.
    async fn revoke_own_lease(&self, active_run: &ActiveRun<'_>, lease: &Lease) {
        active_run.end();
        drop(self.locker.revoke(lease.key()).await);
    }

    pub(super) fn wall_time(&self) -> SystemTime {
        self.node.runtime().clock().system_time()
    }
}

#[expect(clippy::expect_used, reason = "the value is a constant")]
pub(super) fn job_config() -> Config {
    Config::builder().ttl(TTL).build().expect("the ttl is within its bounds")
}

fn seconds_of(instant: SystemTime) -> u64 {
    instant.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// A handle to a run in the log. Dropping it ends the run, so a lost lease or a crash does too.
struct ActiveRun<'a> {
    log: &'a SharedLog,
    index: usize,
}

impl ActiveRun<'_> {
    fn end(&self) {
        // The binding keeps the lease until the log has been unlocked.
        let _lease = self.log.lock().job_runs[self.index].lease.take();
    }
}

impl Drop for ActiveRun<'_> {
    fn drop(&mut self) {
        self.end();
    }
}
