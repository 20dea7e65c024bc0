//! Recipe: workers that claim jobs without duplicating work.
//!
//! A common mistake is to list the pending jobs, lock one and run it. Another worker may have
//! finished that job and released its lock since the listing, so the job runs twice. Check the job
//! *again* under the lock, and mark it as done before you release the lock.
//!
//! A job can still run twice if a worker crashes before marking it as done. Make jobs idempotent,
//! or pass the fencing token to the resources that they change.
//!
//! ```text
//! cargo run -p leasehold-redis --example recipe_job_claim
//! ```

mod common;

use std::{
    process::ExitCode,
    sync::{Arc, Mutex},
};

use common::{BoxError, Database, Environment, ensure, locked, simulate_work};
use leasehold::Locker;
use tokio::task::JoinSet;

const JOBS: usize = 12;
const WORKERS: u32 = 4;

fn main() -> ExitCode {
    common::run(recipe)
}

struct Jobs {
    /// Its table `done` has a row for each job that is done.
    database: Arc<Database>,
    /// How often each job has run, for the recipe's last line.
    runs: Mutex<[u32; JOBS]>,
}

impl Jobs {
    async fn pending(&self) -> Result<Vec<usize>, BoxError> {
        let done = self.database.read("done").await?;
        Ok((0..JOBS).filter(|id| !done.contains_key(id)).collect())
    }
}

/// The outcome of one pass over a list of jobs.
#[derive(Default)]
struct Pass {
    ran: usize,
    /// The lock was free, but the job was already done.
    already_done: usize,
}

async fn claim_each(locker: &Locker, jobs: &Jobs, listed: &[usize]) -> Result<Pass, BoxError> {
    let mut pass = Pass::default();
    for &id in listed {
        let claim = locker.lock(format!("job:{id}")).fail_fast();
        match claim.with(async |_lease| run_if_pending(locker, jobs, id).await).await {
            Ok(Ok(true)) => pass.ran += 1,
            Ok(Ok(false)) => pass.already_done += 1,
            Ok(Err(database_error)) => return Err(database_error),
            // Another worker has the lock, the lease was lost, or the server is down. The next
            // listing shows whether the job is still pending.
            Err(error) if error.is_retryable() || error.is_lease_lost() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(pass)
}

/// Checks again under the lock whether the job is pending.
async fn run_if_pending(locker: &Locker, jobs: &Jobs, id: usize) -> Result<bool, BoxError> {
    if !jobs.pending().await?.contains(&id) {
        return Ok(false);
    }

    locked(&jobs.runs)[id] += 1;
    simulate_work(locker, 2).await;
    jobs.database.write("done", id, 1).await?;
    Ok(true)
}

async fn recipe(env: &Environment) -> Result<String, BoxError> {
    let jobs = Arc::new(Jobs { database: Arc::clone(&env.database), runs: Mutex::default() });
    let stale_list = jobs.pending().await?;

    let mut workers = JoinSet::new();
    for number in 0..WORKERS {
        let locker = env.locker(&format!("worker-{number}")).await?;
        let jobs = Arc::clone(&jobs);
        workers.spawn(async move {
            while let pending @ [_, ..] = jobs.pending().await?.as_slice() {
                if claim_each(&locker, &jobs, pending).await?.ran == 0 {
                    // All pending jobs are claimed, so back off before the next listing.
                    simulate_work(&locker, 100).await;
                }
            }
            Ok::<_, BoxError>(())
        });
    }
    while let Some(result) = workers.join_next().await {
        result??;
    }

    // This worker's list is from before any job ran. By now, every lock is free again.
    let late = env.locker("late-worker").await?;
    let already_done = claim_each(&late, &jobs, &stale_list).await?.already_done;

    let runs = *locked(&jobs.runs);
    ensure(runs.iter().all(|&runs| runs == 1), format_args!("the jobs ran {runs:?} times"))?;
    ensure(
        already_done == JOBS,
        format_args!("{already_done} of {JOBS} locks were free for the late worker"),
    )?;

    Ok(format!(
        "{JOBS} jobs ran once each; {already_done} would have run again without a second look"
    ))
}
