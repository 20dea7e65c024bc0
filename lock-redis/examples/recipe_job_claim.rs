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

use common::{Database, Place, Problem, ensure, locked, work};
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
    async fn open(&self) -> Result<Vec<usize>, Problem> {
        let done = self.database.read("done").await?;
        Ok((0..JOBS).filter(|id| !done.contains_key(id)).collect())
    }
}

/// What came of the jobs that a worker had seen.
#[derive(Default)]
struct Pass {
    ran: usize,
    /// The lock was free, but the job was already done.
    too_late: usize,
}

async fn go_through(locker: &Locker, jobs: &Jobs, seen: &[usize]) -> Result<Pass, Problem> {
    let mut pass = Pass::default();
    for &id in seen {
        let claim = locker.lock(format!("job:{id}")).keep_alive().fail_fast();
        match claim.with(async |_lease| do_if_open(locker, jobs, id).await).await {
            Ok(Ok(true)) => pass.ran += 1,
            Ok(Ok(false)) => pass.too_late += 1,
            Ok(Err(of_the_database)) => return Err(of_the_database),
            // Another worker has the lock, the lease was lost, or the server is away. The job is
            // still open.
            Err(error) if error.is_retryable() || error.is_lease_lost() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(pass)
}

/// Checks again under the lock whether the job is open.
async fn do_if_open(locker: &Locker, jobs: &Jobs, id: usize) -> Result<bool, Problem> {
    if !jobs.open().await?.contains(&id) {
        return Ok(false);
    }

    locked(&jobs.runs)[id] += 1;
    work(locker, 2).await;
    jobs.database.write("done", id, 1).await?;
    Ok(true)
}

async fn recipe(place: &Place) -> Result<String, Problem> {
    let jobs = Arc::new(Jobs { database: Arc::clone(&place.database), runs: Mutex::default() });
    let peeked_early = jobs.open().await?;

    let mut workers = JoinSet::new();
    for number in 0..WORKERS {
        let locker = place.locker(&format!("worker-{number}")).await?;
        let jobs = Arc::clone(&jobs);
        workers.spawn(async move {
            while let open @ [_, ..] = jobs.open().await?.as_slice() {
                if go_through(&locker, &jobs, open).await?.ran == 0 {
                    // All open jobs are claimed, so this worker looks again a little later.
                    work(&locker, 100).await;
                }
            }
            Ok::<_, Problem>(())
        });
    }
    while let Some(ended) = workers.join_next().await {
        ended??;
    }

    // This worker saw the list when all jobs were open, and tries them only now. Every lock is
    // free.
    let late = place.locker("late-worker").await?;
    let too_late = go_through(&late, &jobs, &peeked_early).await?.too_late;

    let runs = *locked(&jobs.runs);
    ensure(runs.iter().all(|&runs| runs == 1), format_args!("the jobs ran {runs:?} times"))?;
    ensure(
        too_late == JOBS,
        format_args!("{too_late} of {JOBS} locks were free for the late worker"),
    )?;

    Ok(format!("{JOBS} jobs ran once each; {too_late} would have run again without a second look"))
}
