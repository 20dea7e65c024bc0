//! Recipe: a cron job that every pod starts, but only one pod runs.
//!
//! A common mistake is to try a lock with a long TTL, and release it after the job. If the job
//! takes one second, a pod whose clock is two seconds behind finds the lock free and runs the job
//! again.
//!
//! `Locker::job` stores a mark for each period, so a late pod skips the run. All periods share one
//! lock, so a slow run never overlaps the next. In this example, a scheduler names the periods and
//! calls `once`. Without a scheduler, call `run`.
//!
//! If a pod crashes during a run, that run is lost. Use `until_done` to let another pod retry it.
//!
//! ```text
//! cargo run -p leasehold-redis --example recipe_cron_singleton
//! ```

mod common;

use std::{process::ExitCode, time::Duration};

use common::{BoxError, Environment, ensure, simulate_work};
use futures::future::try_join_all;
use leasehold::{JobOutcome, Locker};

const PODS: usize = 3;
const PERIODS: [&str; 2] = ["2030-01-01T03", "2030-01-01T04"];

fn main() -> ExitCode {
    common::run(recipe)
}

async fn write_report(pod: &Locker) -> Result<(), BoxError> {
    simulate_work(pod, 5).await;
    Ok(())
}

/// Returns whether this pod wrote the report.
async fn report(pod: &Locker, period: &str) -> Result<bool, BoxError> {
    let job = pod.job("cron:report", Duration::from_secs(3_600));
    match job.once(period, |_lease| write_report(pod)).await? {
        JobOutcome::Ran(written) => written.map(|()| true),
        JobOutcome::DoneElsewhere => Ok(false),
        JobOutcome::Blocked(by) => Err(format!("{period} has no report: {by}").into()),
    }
}

/// The common mistake, for comparison.
async fn report_and_release(pod: &Locker) -> Result<bool, BoxError> {
    let Some(guard) = pod.try_acquire("cron:released").await? else { return Ok(false) };
    write_report(pod).await?;
    guard.finish().await?;
    Ok(true)
}

async fn recipe(env: &Environment) -> Result<String, BoxError> {
    let mut pods = Vec::new();
    for number in 0..PODS {
        pods.push(env.locker(&format!("pod-{number}")).await?);
    }

    for period in PERIODS {
        let written = try_join_all(pods.iter().map(|pod| report(pod, period))).await?;
        let runs = written.into_iter().filter(|written| *written).count();
        ensure(runs == 1, format_args!("{period} had {runs} runs"))?;

        // A pod whose clock is behind starts after the others have finished.
        let late = report(&pods[0], period).await?;
        ensure(!late, format_args!("the late pod did {period} again"))?;
    }

    let mut unmarked_runs = 0;
    for pod in &pods {
        unmarked_runs += usize::from(report_and_release(pod).await?);
    }
    ensure(
        unmarked_runs == PODS,
        format_args!("released at the end, it ran {unmarked_runs} times"),
    )?;

    Ok(format!(
        "{} periods, one run each; without a mark {unmarked_runs} runs in one period",
        PERIODS.len()
    ))
}
