//! A host of periodic jobs, whose work takes time and can fail.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::{join, join_all};
use leasehold::{Config, Job, JobOutcome, Lease};
use tokio_util::sync::CancellationToken;

use super::Program;
use crate::{
    book::Book,
    dice::Dice,
    jobs::{JobKind, PERIOD, Period, Skip, TTL, Work},
};

/// How many runs of one period fail at most, so that there is time for one that succeeds.
const MAX_FAILURES: usize = 2;

impl Program {
    pub(super) async fn host(&self, kind: JobKind, dice: Dice) {
        self.book.open().end_of_jobs = Some(self.until);

        #[expect(clippy::expect_used, reason = "the value is a constant")]
        let config = Config::builder().ttl(TTL).build().expect("the ttl is within its bounds");
        let stop = CancellationToken::new();
        let job = self.node.locker_with(config).job(kind.name, PERIOD).stop_on(&stop);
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
        };
        join(taking_part, stopping).await;
    }

    async fn run_the_loop(
        &self,
        job: &Job,
        kind: JobKind,
        mut dice: Dice,
    ) -> leasehold::Result<()> {
        let work = |lease, start: SystemTime| {
            let seconds = start.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            if !seconds.is_multiple_of(PERIOD.as_secs()) {
                self.node.fail(format!("a period has an odd start: {seconds}"));
            }
            let period = Period { job: kind, number: seconds / PERIOD.as_secs() };
            self.work_on(period, start + PERIOD, lease, dice.split())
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
        let asked = self.now();
        let end = self.wall_time() + PERIOD;

        let work = |lease| self.work_on(period, end, lease, dice.split());
        match job.once(&period.number.to_string(), work).await {
            Ok(JobOutcome::DoneElsewhere) => {
                let skip = Skip { period, host: self.process, asked, answered: self.now() };
                self.book.open().skips.push(skip);
            }
            // Only jobs use these keys, so whatever is in the way may still go.
            Ok(JobOutcome::Blocked(by)) if self.now() < asked + PERIOD * 98 / 100 => {
                self.node.fail(format!("a job has given up within its period: {by}"));
            }
            _ => {}
        }
    }

    /// The work of a period that is over at `end`.
    async fn work_on(
        &self,
        period: Period,
        end: SystemTime,
        lease: Lease,
        mut dice: Dice,
    ) -> Result<(), &'static str> {
        let length = if dice.percent(4) { PERIOD * 9 / 4 } else { dice.span(&[50, 700]) };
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
            works.push(Work {
                period,
                host: self.process,
                began: self.now(),
                length,
                lease: Some(lease.clone()),
                overlaps: has_rival && lease.is_valid(),
                is_late: self.wall_time() > end + Duration::from_secs(1),
                succeeded: None,
            });
            (Working { book: &self.book, index: works.len() - 1 }, earlier_runs)
        };

        self.sleep(length).await;
        if !lease.is_valid() {
            self.node.fail("the work of a job has outlived its lease");
        }
        if earlier_runs < MAX_FAILURES && dice.percent(45) {
            return Err("the work has failed");
        }
        self.book.open().works[working.index].succeeded = Some(self.now());
        Ok(())
    }

    fn wall_time(&self) -> SystemTime {
        self.node.runtime().clock().system_time()
    }
}

/// Work in the book. It ends when this is dropped, which a loss or a crash does too.
struct Working<'a> {
    book: &'a Book,
    index: usize,
}

impl Drop for Working<'_> {
    fn drop(&mut self) {
        let _dropped_outside_of_the_book = self.book.open().works[self.index].lease.take();
    }
}
