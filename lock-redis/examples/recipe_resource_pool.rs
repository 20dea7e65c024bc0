//! Recipe: a semaphore that limits a resource pool to three concurrent users.
//!
//! A common mistake is to count users with `INCR` and `DECR`. A crashed process leaks its permit,
//! an extra `DECR` admits too many users, and a rejected caller's increment can cause another
//! rejection.
//!
//! In this example, each permit is a lease. It expires if its process crashes, only its holder can
//! release it, and rejected callers are never counted.
//!
//! ```text
//! cargo run -p leasehold-redis --example recipe_resource_pool
//! ```

mod common;

use std::{
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use common::{BoxError, Environment, ensure, simulate_work};
use leasehold::{Guard, Locker, Result, Semaphore};
use tokio::task::JoinSet;

const PERMITS: u32 = 3;
const TASKS: usize = 12;

fn main() -> ExitCode {
    common::run(recipe)
}

/// All users of the pool must pass the same limit, since a different one is rejected. For a limit
/// that changes, see `recipe_dynamic_limit`.
fn pool(locker: &Locker) -> Semaphore {
    locker.semaphore("pool:gpu", PERMITS)
}

/// Waits for a permit whose lease is not renewed.
async fn acquire_permit(locker: &Locker, ttl: Duration) -> Result<Guard> {
    pool(locker).permits(1).ttl(ttl).wait(Duration::from_secs(30)).await
}

async fn recipe(env: &Environment) -> std::result::Result<String, BoxError> {
    let active = Arc::new(AtomicUsize::new(0));
    let max_active = Arc::new(AtomicUsize::new(0));
    let mut tasks = JoinSet::new();
    for number in 0..TASKS {
        let locker = env.locker(&format!("task-{number}")).await?;
        let active = Arc::clone(&active);
        let max_active = Arc::clone(&max_active);
        tasks.spawn(async move {
            // The lease is renewed while the task works, and the task is stopped if the lease is
            // lost. Otherwise a long task could outlive its permit and exceed the limit.
            let request = pool(&locker).permits(1).wait(Duration::from_secs(30));
            let body = async |_lease| {
                let now_active = active.fetch_add(1, Ordering::SeqCst) + 1;
                max_active.fetch_max(now_active, Ordering::SeqCst);
                simulate_work(&locker, 10).await;
                active.fetch_sub(1, Ordering::SeqCst);
            };
            request.with(body).await
        });
    }

    while let Some(task) = tasks.join_next().await {
        task??;
    }
    let max_active = max_active.load(Ordering::SeqCst);
    ensure(
        max_active <= PERMITS as usize,
        format_args!("{max_active} at once in {PERMITS} places"),
    )?;

    // A process crashes while it holds all permits. They expire after their TTL.
    let crashed = env.locker("dying").await?;
    for _ in 0..PERMITS {
        std::mem::forget(acquire_permit(&crashed, Duration::from_millis(300)).await?);
    }

    let next = env.locker("next").await?;
    let mut held = Vec::new();
    for _ in 0..PERMITS {
        held.push(acquire_permit(&next, Duration::from_secs(30)).await?);
    }
    let extra = pool(&next).try_acquire().await?;
    ensure(extra.is_none(), format_args!("a place more than {PERMITS}"))?;

    Ok(format!(
        "{TASKS} tasks, at most {max_active} at once; {} places came back from the dead",
        held.len()
    ))
}
