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

use common::{Place, Problem, ensure, work};
use leasehold::{Guard, Locker, Result, Semaphore};
use tokio::task::JoinSet;

const PLACES: u32 = 3;
const TASKS: usize = 12;

fn main() -> ExitCode {
    common::run(recipe)
}

/// All users of the pool must give the same limit, since another one is refused. So a new limit
/// needs a new name, or a moment in which nobody uses the pool.
fn pool(locker: &Locker) -> Semaphore {
    locker.semaphore("pool:gpu", PLACES)
}

/// Waits for a place whose lease is not renewed.
async fn place_in_pool(locker: &Locker, ttl: Duration) -> Result<Guard> {
    pool(locker).permits(1).ttl(ttl).wait(Duration::from_secs(30)).await
}

async fn recipe(place: &Place) -> std::result::Result<String, Problem> {
    let inside = Arc::new(AtomicUsize::new(0));
    let most = Arc::new(AtomicUsize::new(0));
    let mut tasks = JoinSet::new();
    for number in 0..TASKS {
        let locker = place.locker(&format!("task-{number}")).await?;
        let inside = Arc::clone(&inside);
        let most = Arc::clone(&most);
        tasks.spawn(async move {
            // The lease is renewed while the task works, and the task is stopped if the lease is
            // lost. Otherwise a long task could be one too many.
            let working = pool(&locker).permits(1).wait(Duration::from_secs(30)).keep_alive();
            let body = async |_lease| {
                let now_inside = inside.fetch_add(1, Ordering::SeqCst) + 1;
                most.fetch_max(now_inside, Ordering::SeqCst);
                work(&locker, 10).await;
                inside.fetch_sub(1, Ordering::SeqCst);
            };
            working.with(body).await
        });
    }

    while let Some(task) = tasks.join_next().await {
        task??;
    }
    let most = most.load(Ordering::SeqCst);
    ensure(most <= PLACES as usize, format_args!("{most} at once in {PLACES} places"))?;

    // A process dies with all places. Nobody releases them, but they are free after their ttl.
    let dying = place.locker("dying").await?;
    for _ in 0..PLACES {
        std::mem::forget(place_in_pool(&dying, Duration::from_millis(300)).await?);
    }

    let next = place.locker("next").await?;
    let mut held = Vec::new();
    for _ in 0..PLACES {
        held.push(place_in_pool(&next, Duration::from_secs(30)).await?);
    }
    let one_more = pool(&next).try_acquire().await?;
    ensure(one_more.is_none(), format_args!("a place more than {PLACES}"))?;

    Ok(format!(
        "{TASKS} tasks, at most {most} at once; {} places came back from the dead",
        held.len()
    ))
}
