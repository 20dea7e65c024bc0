//! A host of periodic jobs, whose work takes time and can fail.

use std::{
    panic::resume_unwind,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::future::{join, join_all};
use leasehold::{Config, ErrorKind, Job, JobOutcome, Lease, Locker};
use tokio_util::sync::CancellationToken;

use super::{Program, flaky::Flaky};
use crate::{
    book::Book,
    dice::Dice,
    jobs::{Calendar, JobKind, JobRun, PERIOD, Period, SkippedRun, TTL},
};

/// How many runs of one period fail at most, so that there is time for one that succeeds.
const MAX_FAILURES: usize = 2;

impl Program {
    pub(super) async fn host(&self, kind: JobKind, mut dice: Dice) {
        self.book.open().end_of_jobs = Some(self.until);

        let stop = CancellationToken::new();
        let locker = match self.habits.has_flaky_marks {
            true => {
                Locker::with_config(Flaky::new(self.node.backend(), dice.split()), job_config())
            }
            false => self.node.locker_with(job_config()),
        };
        let shuts_down = dice.percent(30);
        let job = self.job(&locker, kind.name, kind).family(kind.name).catch_panics();
        let job = if shuts_down { job } else { job.stop_on(&stop) };
        let job = if kind.until_done { job.until_done() } else { job };

        let taking_part = async {
            if !kind.has_loop {
                return self.call_in_each_period(&job, kind, dice).await;
            }
            match self.run_the_loop(&job, kind, dice).await {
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
        join(taking_part, stopping).await;
    }

    /// A job with the calendar of this run.
    pub(super) fn job(&self, locker: &Locker, name: &str, kind: JobKind) -> Job {
        let offset = self.habits.calendar.offset();
        let next_start = move |after| {
            let mut seconds = seconds_of(after) + 1..;
            let start = seconds.find(|second| second % PERIOD.as_secs() == offset)?;
            Some(UNIX_EPOCH + Duration::from_secs(start))
        };

        match self.habits.calendar {
            Calendar::Offset => locker.job(name, PERIOD).offset(Duration::from_secs(offset)),
            Calendar::Function if kind.has_loop => {
                // Either the next start ends a period, or there is a gap before that.
                let length = if kind.until_done { PERIOD * 5 } else { PERIOD * 7 / 8 };
                locker.job(name, length).calendar(next_start)
            }
            Calendar::Regular | Calendar::Function => locker.job(name, PERIOD),
        }
    }

    async fn run_the_loop(
        &self,
        job: &Job,
        kind: JobKind,
        mut dice: Dice,
    ) -> leasehold::Result<()> {
        let work = |lease, start: SystemTime| {
            let seconds = seconds_of(start);
            if seconds % PERIOD.as_secs() != self.habits.calendar.offset() {
                self.node.fail(format!("a period has an odd start: {seconds}"));
            }
            let period = Period { job: kind, number: seconds / PERIOD.as_secs() };
            self.work_on(period, start, lease, dice.split())
        };
        job.run(work).await
    }

    /// Calls `once` early in each period, as cron does, and again up to three periods later.
    async fn call_in_each_period(&self, job: &Job, kind: JobKind, mut dice: Dice) {
        let mut calls = Vec::new();
        for number in 0..self.until.as_secs() / PERIOD.as_secs() {
            let start = Duration::from_secs(number * PERIOD.as_secs());
            let period = Period { job: kind, number };
            for at in [start + dice.span(&[10, 2_000]), start + dice.span(&[24_000])] {
                if (self.now()..self.until).contains(&at) {
                    calls.push(self.call_once(job, period, at, dice.split()));
                }
            }
        }
        join_all(calls).await;
    }

    async fn call_once(&self, job: &Job, period: Period, at: Duration, mut dice: Dice) {
        self.sleep_until(at).await;
        let requested_at = self.now();
        let start = self.wall_time();

        // A run that has begun goes on after a stop, and is marked.
        let stop = CancellationToken::new();
        let is_stopped = dice.percent(15) && requested_at + PERIOD < self.until;
        let job = if is_stopped { job.clone().stop_on(&stop) } else { job.clone() };
        let work = |lease| {
            stop.cancel();
            self.work_on(period, start, lease, dice.split())
        };

        match job.once(&period.number.to_string(), work).await {
            Ok(JobOutcome::DoneElsewhere) => {
                let skip = SkippedRun {
                    period,
                    host: self.process,
                    requested_at,
                    responded_at: self.now(),
                };
                self.book.open().skips.push(skip);
            }
            // Only jobs use these keys, so whatever is in the way may still go.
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

    /// The work of a period that has begun at `start`.
    async fn work_on(
        &self,
        period: Period,
        start: SystemTime,
        lease: Lease,
        mut dice: Dice,
    ) -> Result<(), &'static str> {
        let since_start = self.wall_time().duration_since(start).ok();
        let length = match dice.number(0..100) {
            0..4 => PERIOD * 9 / 4,
            // It ends just before the next period.
            4..9 => PERIOD - dice.span(&[1_000]),
            _ => dice.span(&[50, 700]),
        };
        self.node.say(format!(
            "job {} works on period {} for {length:?}",
            period.job.name, period.number
        ));

        let (working, earlier_runs) = {
            let works = &mut self.book.open().works;
            let earlier_runs = works.iter().filter(|work| work.period == period).count();
            let has_rival = works.iter().any(|work| {
                work.period.job == period.job && work.lease.as_ref().is_some_and(Lease::is_valid)
            });
            works.push(JobRun {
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
            (Working { book: &self.book, index: works.len() - 1 }, earlier_runs)
        };

        let fails = earlier_runs < MAX_FAILURES && dice.percent(45);
        if fails && length < PERIOD / 2 && !self.habits.is_simple && dice.percent(15) {
            self.lose_the_lease(&working, &lease).await;
        }

        self.sleep(length).await;
        if !lease.is_valid() {
            self.node.fail("the work of a job has outlived its lease");
        }
        if fails {
            self.book.open().works[working.index].failed = Some(self.now());
            if dice.percent(30) {
                // Unlike `panic!`, this prints nothing.
                resume_unwind(Box::new("the work has panicked"));
            }
            return Err("the work has failed");
        }
        self.book.open().works[working.index].succeeded = Some(self.now());
        Ok(())
    }

    /// Revokes the lease of this work, as an operator may. The next run can then begin at once.
    async fn lose_the_lease(&self, working: &Working<'_>, lease: &Lease) {
        working.end();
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

/// Work in the book. It ends when this is dropped, which a loss or a crash does too.
struct Working<'a> {
    book: &'a Book,
    index: usize,
}

impl Working<'_> {
    fn end(&self) {
        let _dropped_outside_of_the_book = self.book.open().works[self.index].lease.take();
    }
}

impl Drop for Working<'_> {
    fn drop(&mut self) {
        self.end();
    }
}
