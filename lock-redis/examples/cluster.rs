//! Runs a shop on a Redis Cluster during slot migrations, and checks that every sale is counted.
//!
//! ```sh
//! cargo run -p leasehold-redis --example cluster
//! ```
//!
//! The example starts its own three servers. It exits with status 1 if a sale was lost.
#![allow(clippy::print_stdout, clippy::unwrap_used, reason = "a program for people")]

use std::{
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold::Locker;
use leasehold_redis::RedisBackend;
use leasehold_test_servers::cluster::Cluster;

const PRODUCTS: [&str; 4] = ["apples", "pears", "plums", "figs"];
const CLERKS: usize = 12;
const MIGRATIONS: usize = 24;

/// Counts sales twice: atomically in `sold`, and under the product's lock in `recorded`.
#[derive(Default)]
struct Books {
    sold: AtomicU64,
    recorded: [AtomicU64; PRODUCTS.len()],
    max_wait_ms: AtomicU64,
    closed: AtomicBool,
}

async fn sell(locker: Locker, books: Arc<Books>, clerk: usize) -> leasehold::Result<()> {
    let product = clerk % PRODUCTS.len();
    let runtime = locker.runtime().clone();

    while !books.closed.load(SeqCst) {
        let requested_at = runtime.now();
        let guard = locker.lock(PRODUCTS[product]).wait(Duration::from_secs(10)).await?;
        let waited =
            u64::try_from(runtime.now().since(requested_at).as_millis()).unwrap_or(u64::MAX);
        books.max_wait_ms.fetch_max(waited, SeqCst);

        // Without the lock, this read-modify-write would lose another clerk's concurrent sale.
        let recorded = books.recorded[product].load(SeqCst);
        tokio::task::yield_now().await;
        books.recorded[product].store(recorded + 1, SeqCst);
        books.sold.fetch_add(1, SeqCst);
        guard.finish().await?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> leasehold::Result<ExitCode> {
    let cluster = Cluster::start(3, false);
    let locker = Locker::new(RedisBackend::connect(cluster.url()).await?);
    let books = Arc::new(Books::default());
    let clerks: Vec<_> = (0..CLERKS)
        .map(|clerk| tokio::spawn(sell(locker.clone(), Arc::clone(&books), clerk)))
        .collect();

    for round in 0..MIGRATIONS {
        let product = PRODUCTS[round % PRODUCTS.len()];
        let slot = cluster.slot(product);
        let from = cluster.owner(slot);
        let to = (cluster.owner(slot) + 1) % 3;

        let before = books.sold.load(SeqCst);
        tokio::task::block_in_place(|| cluster.move_slot(slot, to));
        let meanwhile = books.sold.load(SeqCst) - before;
        println!("{product:<7} from server {from} to {to}: {meanwhile} sales meanwhile");
    }

    books.closed.store(true, SeqCst);
    for clerk in clerks {
        clerk.await.unwrap()?;
    }

    let recorded: u64 = books.recorded.iter().map(|recorded| recorded.load(SeqCst)).sum();
    let sold = books.sold.load(SeqCst);
    let waited = books.max_wait_ms.load(SeqCst);
    println!("{sold} sold, {recorded} in the books; the longest wait took {waited} ms");
    Ok(if sold == recorded { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
