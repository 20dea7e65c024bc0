//! Scenarios for jobs with a single host, which can therefore predict their outcome.

use std::{pin::pin, time::Duration};

use futures::future::{join5, ready, try_join_all};
use leasehold::JobOutcome;
use tokio_util::sync::CancellationToken;

use super::{Worker, jobs::job_config};
use crate::{
    client_log::Time,
    jobs::{JobKind, JobViolation, PERIOD, START_DEADLINE},
    rng::SeededRng,
};

const HOUR: Duration = Duration::from_hours(1);
/// The documented time for which a run is remembered after its period.
const MARK_RETENTION: Duration = Duration::from_secs(600);

/// How long a stopped job may take to release its lock: the `op_timeout`, and a little more.
const STOP_DEADLINE: Duration = Duration::from_millis(1_100);

impl Worker {
    pub(super) async fn run_single_host_jobs(&self, mut rng: SeededRng) {
        join5(
            self.run_an_hourly_job(rng.split()),
            self.succeed_in_a_storm(),
            self.succeed_during_a_check(rng.split()),
            self.fail_in_each_period(rng.split()),
            self.stop_a_waiting_job(rng.split()),
        )
        .await;
    }

    /// Runs a job twice: while an unrelated lock holds the key of its mark, and then after another
    /// host has crashed just before its run.
    async fn run_an_hourly_job(&self, mut rng: SeededRng) {
        let until_done = rng.percent(50);
        let name = self.private_key("hourly");
        let mark = format!("{name}:0");
        let job = self.locker.job(&name, HOUR);
        let job = if until_done { job.until_done() } else { job };
        let once = || {
            // With `until_done`, this host must retry its own failed run.
            let mut failure = until_done.then_some("the work has failed");
            self.with_timeout(
                PERIOD,
                job.once("0", move |_| ready(failure.take().map_or(Ok(()), Err))),
            )
        };

        let Ok(foreign) = self.locker.lock(&mark).keep_alive().await else { return };
        if let Some(Ok(outcome @ (JobOutcome::Ran(_) | JobOutcome::DoneElsewhere))) = once().await {
            self.node.fail(format!("a job has ignored the holder of its mark's key: {outcome:?}"));
        }
        if foreign.release().await.is_err() {
            return;
        }

        // Simulate the leases that the crashed host has left.
        let leftover = match until_done || self.workload.is_simple || rng.percent(50) {
            true => self.locker.lock(&mark).label("job-check"),
            false => self.locker.read(&mark).label("job-mark 1"),
        };
        // It outlasts the job's lock, or the next host would never meet it.
        let leftovers = [
            self.locker.lock(&name).ttl(Duration::from_secs(1)),
            leftover.ttl(Duration::from_secs(2)),
        ];
        let Ok(_expiring) = try_join_all(leftovers).await else { return };

        let needed_until = self.now() + HOUR + MARK_RETENTION;
        match once().await {
            Some(Ok(JobOutcome::Ran(Ok(())))) => {}
            Some(Ok(outcome)) => {
                return self.node.fail(format!("an hourly job has had no success: {outcome:?}"));
            }
            Some(Err(_)) | None => return,
        }
        let Ok(state) = self.locker.inspect(&mark).await else { return };

        // A mark that is not released has only its TTL.
        let remaining = state.leases.iter().map(|lease| lease.remaining).max().unwrap_or_default();
        if remaining > self.locker.config().ttl().get() && self.now() + remaining < needed_until {
            self.node
                .fail(format!("the run of an hourly job is remembered only for {remaining:?}"));
        }
    }

    /// Lets a run succeed just after a fault has begun. The period is long, so the success must be
    /// marked however long the fault lasts.
    async fn succeed_in_a_storm(&self) {
        let job =
            self.node.locker_with(job_config()).job(self.private_key("stormy"), HOUR).until_done();
        let work = async |_| {
            while !self.is_in_storm() && self.now() < self.until {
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

    /// Lets a run succeed while another host's check blocks its mark.
    async fn succeed_during_a_check(&self, mut rng: SeededRng) {
        self.sleep(rng.duration_below(&[30_000])).await;
        let since = self.now();
        let name = self.private_key("checked");
        let job = self.locker.job(&name, HOUR).until_done();

        // The outcome keeps the check's guard, so that lease stays until it expires.
        let check =
            |_| self.locker.lock(format!("{name}:0")).label("job-check").ttl(START_DEADLINE);
        if let Ok(JobOutcome::Ran(_check)) = job.once("0", check).await
            && let Ok(JobOutcome::Ran(_)) = job.once("0", check).await
        {
            self.record_violation("a check has kept a success from being marked", since);
        }
    }

    /// Joins a job in the middle of a period, with a body that always fails. The first attempt of
    /// this and every later period must be immediate.
    async fn fail_in_each_period(&self, mut rng: SeededRng) {
        self.sleep(rng.duration_below(&[20_000])).await;
        let kind = JobKind { name: "failing", has_loop: true, until_done: true };
        let job = self.job(&self.locker, &self.private_key(kind.name), kind).until_done();

        let mut due = self.wall_time();
        let running = job.run(|_, start| {
            let delay = self.wall_time().duration_since(due).unwrap_or_default();
            if delay > START_DEADLINE {
                self.record_violation(
                    "a period has had its first try late",
                    self.now().saturating_sub(delay),
                );
            }
            due = start + PERIOD;
            ready(Err::<(), _>("the work has failed"))
        });
        drop(self.with_timeout(self.until.saturating_sub(self.now()), running).await);
    }

    fn record_violation(&self, rule: &'static str, since: Time) {
        self.log.lock().job_violations.push(JobViolation { rule, since, at: self.now() });
    }

    /// Stops a job while it waits for its lock, its server or its next retry.
    async fn stop_a_waiting_job(&self, mut rng: SeededRng) {
        let name = self.private_key("stopped");
        let _rival =
            if rng.percent(50) { self.locker.lock(&name).keep_alive().await.ok() } else { None };

        let stop = CancellationToken::new();
        let job = self.locker.job(&name, HOUR).until_done().stop_on(&stop);
        let mut running = pin!(job.once("0", |_| ready(Err::<(), _>("the work has failed"))));

        if let Some(outcome) =
            self.with_timeout(rng.duration_below(&[100, 30_000]), &mut running).await
        {
            return self.node.fail(format!("an hourly job has given up: {outcome:?}"));
        }

        stop.cancel();
        if self.with_timeout(STOP_DEADLINE, running).await.is_none() {
            self.node.fail("a job goes on after its stop");
        }
    }
}
