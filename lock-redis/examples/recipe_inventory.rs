//! Recipe: inventory that is never oversold, even if a lock holder is paused.
//!
//! A common mistake is to lock for 5 s, and then read, check and write. Garbage collection, a
//! frozen machine or a slow network can delay the write by 6 s, and the stale value then overwrites
//! the next holder's sales. Checking the clock first does not help, because the pause can follow
//! the check.
//!
//! In this example, every read and write carries the lease's fencing token. The store rejects a
//! token once it has seen a newer one, so the stale write fails.
//!
//! ```text
//! cargo run -p leasehold-redis --example recipe_inventory
//! ```

mod common;

use std::{process::ExitCode, sync::Arc, time::Duration};

use common::{BoxError, Environment, ensure, simulate_work};
use leasehold::{
    Locker,
    fenced::{Fence, FencedAccess, FencedStore},
};
use tokio::task::JoinSet;

const STOCK: u32 = 10;
const BUYERS: u32 = 25;
const ITEM: &str = "red-umbrella";

fn main() -> ExitCode {
    common::run(recipe)
}

/// Reads the stock. A stale holder gets an error.
async fn read(store: &dyn FencedStore, fence: Fence) -> Result<u32, BoxError> {
    match store.read(ITEM, fence).await?.or_lost()? {
        Some(bytes) => Ok(String::from_utf8(bytes)?.parse()?),
        None => Ok(0),
    }
}

async fn write(store: &dyn FencedStore, fence: Fence, stock: u32) -> leasehold::Result<()> {
    store.write(ITEM, fence, stock.to_string().as_bytes()).await?.or_lost()
}

/// Returns whether an item was sold. After an error, the sale may still have been made.
async fn buy(locker: Locker, store: Arc<dyn FencedStore>) -> Result<bool, BoxError> {
    let request = locker.lock(format!("stock:{ITEM}")).wait(Duration::from_secs(30));
    // `with` would cancel a write in flight, although the fence already decides whether it counts.
    let guard = request.await?;
    let stock = read(&*store, guard.fence()).await?;
    if stock == 0 {
        return Ok(false);
    }

    simulate_work(&locker, 1).await;
    write(&*store, guard.fence(), stock - 1).await?;
    Ok(true)
}

async fn recipe(env: &Environment) -> Result<String, BoxError> {
    let store = env.store().await?;
    let owner = env.locker("warehouse").await?;

    let stocking = owner.lock(format!("stock:{ITEM}")).await?;
    write(&*store, stocking.fence(), STOCK).await?;
    // The store has accepted the token, so the write is valid even if the lease has ended since.
    drop(stocking);

    // A seller reads the stock and is paused. Then its lease is revoked, as if its TTL had expired.
    let paused = owner.acquire(format!("stock:{ITEM}")).await?;
    let seen = read(&*store, paused.fence()).await?;
    owner.revoke(format!("stock:{ITEM}")).await?;

    let mut buyers = JoinSet::new();
    for buyer in 0..BUYERS {
        let locker = env.locker(&format!("shop-{buyer}")).await?;
        buyers.spawn(buy(locker, Arc::clone(&store)));
    }
    let mut sold = 0;
    while let Some(bought) = buyers.join_next().await {
        sold += u32::from(bought??);
    }

    // The paused seller resumes, and writes a value computed from the old stock.
    let late = store.write(ITEM, paused.fence(), (seen - 1).to_string().as_bytes()).await?;
    ensure(matches!(late, FencedAccess::Stale(_)), "the late write was let through")?;

    let counting = owner.lock(format!("stock:{ITEM}")).await?;
    let left = read(&*store, counting.fence()).await?;
    drop(counting);
    ensure(
        (sold, left) == (STOCK, 0),
        format_args!("sold {sold} of {STOCK}, and {left} are left"),
    )?;

    Ok(format!("{BUYERS} buyers, {sold} of {STOCK} sold, the late write was refused"))
}
