//! Jobs that have only one host, which therefore knows what to expect.

use std::{pin::pin, time::Duration};

use futures::future::{join5, ready, try_join_all};
use leasehold::JobOutcome;
use tokio_util::sync::CancellationToken;

use super::{Program, jobs::job_config};
use crate::{
    book::Time,
    dice::Dice,
    jobs::{Complaint, JobKind, PERIOD, PROMPTLY},
};

const HOUR: Duration = Duration::from_secs(3_600);
/// For how long after its period a run is remembered, as the manual gives it.
const REMEMBERED: Duration = Duration::from_secs(600);

/// How long a stopped job may take to release its lock: the `op_timeout`, and a little more.
const TO_STOP: Duration = Duration::from_millis(1_100);

impl Program {
    pub(super) async fn host_lone_jobs(&self, mut dice: Dice) {
        join5(
            self.run_an_hourly_job(dice.split()),
            self.succeed_in_a_storm(),
            self.succeed_beside_a_check(dice.split()),
            self.fail_in_each_period(dice.split()),
            self.stop_a_waiting_job(dice.split()),
        )
        .await;
    }

    /// Runs a job first while a lock has the key of its mark, and then behind what a host has left
    /// there that crashed before its work.
    async fn run_an_hourly_job(&self, mut dice: Dice) {
        let until_done = dice.percent(50);
        let name = self.private_key("hourly");
        let mark = format!("{name}:0");
        let job = self.locker.job(&name, HOUR);
        let job = if until_done { job.until_done() } else { job };
        let once = || {
            // With `until_done`, this host must repeat its own failed work.
            let mut failure = until_done.then_some("the work has failed");
            self.within(PERIOD, job.once("0", move |_| ready(failure.take().map_or(Ok(()), Err))))
        };

        let Ok(foreign) = self.locker.lock(&mark).keep_alive().await else { return };
        if let Some(Ok(outcome @ (JobOutcome::Ran(_) | JobOutcome::DoneElsewhere))) = once().await {
            self.node.fail(format!("a job has ignored the holder of its mark's key: {outcome:?}"));
        }
        if foreign.release().await.is_err() {
            return;
        }

        let leftover = match until_done || self.habits.is_simple || dice.percent(50) {
            true => self.locker.lock(&mark).label("job-check"),
            false => self.locker.read(&mark).label("job-mark 1"),
        };
        let leftovers =
            [self.locker.lock(&name), leftover].map(|request| request.ttl(Duration::from_secs(1)));
        let Ok(_expiring) = try_join_all(leftovers).await else { return };

        let needed_until = self.now() + HOUR + REMEMBERED;
        match once().await {
            Some(Ok(JobOutcome::Ran(Ok(())))) => {}
            Some(Ok(outcome)) => {
                return self.node.fail(format!("an hourly job has had no success: {outcome:?}"));
            }
            Some(Err(_)) | None => return,
        }
        let Ok(state) = self.locker.inspect(&mark).await else { return };

        // A mark that is not released has only its ttl.
        let left = state.leases.iter().map(|lease| lease.remaining).max().unwrap_or_default();
        if left > self.locker.config().ttl().get() && self.now() + left < needed_until {
            self.node.fail(format!("the run of an hourly job is remembered only for {left:?}"));
        }
    }

    /// Lets the work of a job succeed just when a fault has begun. The period lasts, so the success
    /// must be marked however long the fault takes.
    async fn succeed_in_a_storm(&self) {
        let job =
            self.node.locker_with(job_config()).job(self.private_key("stormy"), HOUR).until_done();
        let work = async |_| {
            while !self.is_stormy() && self.now() < self.until {
                self.sleep(Duration::from_millis(200)).await;
            }
            Ok::<_, &str>(())
        };

        if let Ok(JobOutcome::Ran(_)) = job.once("0", work).await
            && let Ok(JobOutcome::Ran(_)) = job.once("0", |_| ready(Ok::<_, &str>(()))).await
        {
            self.node.fail("an hourly job has run again after its success");
        }
    }

    /// Lets work succeed while another host's check is in the way of its mark.
    async fn succeed_beside_a_check(&self, mut dice: Dice) {
        self.sleep(dice.span(&[30_000])).await;
        let since = self.now();
        let name = self.private_key("checked");
        let job = self.locker.job(&name, HOUR).until_done();

        // The outcome keeps the guard of that check, which runs out.
        let check = |_| self.locker.lock(format!("{name}:0")).label("job-check").ttl(PROMPTLY);
        if let Ok(JobOutcome::Ran(_check)) = job.once("0", check).await
            && let Ok(JobOutcome::Ran(_)) = job.once("0", check).await
        {
            self.complain("a check has kept a success from being marked", since);
        }
    }

    /// Joins a job in the middle of a period, with work that always fails. That period and each
    /// later one must have their first try at once.
    async fn fail_in_each_period(&self, mut dice: Dice) {
        self.sleep(dice.span(&[20_000])).await;
        let kind = JobKind { name: "failing", has_loop: true, until_done: true };
        let job = self.job(&self.locker, &self.private_key(kind.name), kind).until_done();

        let mut due = self.wall_time();
        let running = job.run(|_, start| {
            let delay = self.wall_time().duration_since(due).unwrap_or_default();
            if delay > PROMPTLY {
                self.complain(
                    "a period has had its first try late",
                    self.now().saturating_sub(delay),
                );
            }
            due = start + PERIOD;
            ready(Err::<(), _>("the work has failed"))
        });
        drop(self.within(self.until.saturating_sub(self.now()), running).await);
    }

    fn complain(&self, rule: &'static str, since: Time) {
        self.book.open().complaints.push(Complaint { rule, since, at: self.now() });
    }

    /// Stops a job that waits for its lock, for its server, or for the next try of its work.
    async fn stop_a_waiting_job(&self, mut dice: Dice) {
        let name = self.private_key("stopped");
        let _rival =
            if dice.percent(50) { self.locker.lock(&name).keep_alive().await.ok() } else { None };
        let stop = CancellationToken::new();
        let job = self.locker.job(&name, HOUR).until_done().stop_on(&stop);
        let mut running = pin!(job.once("0", |_| ready(Err::<(), _>("the work has failed"))));

        if let Some(outcome) = self.within(dice.span(&[100, 30_000]), &mut running).await {
            return self.node.fail(format!("an hourly job has given up: {outcome:?}"));
        }
        stop.cancel();
        if self.within(TO_STOP, running).await.is_none() {
            self.node.fail("a job goes on after its stop");
        }
    }
}
