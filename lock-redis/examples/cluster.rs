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
const MOVES: usize = 24;

/// The sales, by the clerks' own count and by the list that they all write.
#[derive(Default)]
struct Books {
    sold: AtomicU64,
    listed: [AtomicU64; PRODUCTS.len()],
    longest_wait: AtomicU64,
    closed: AtomicBool,
}

async fn sell(locker: Locker, books: Arc<Books>, clerk: usize) -> leasehold::Result<()> {
    let product = clerk % PRODUCTS.len();
    let clock = locker.runtime().clone();

    while !books.closed.load(SeqCst) {
        let asked = clock.now();
        let guard =
            locker.lock(PRODUCTS[product]).wait(Duration::from_secs(10)).keep_alive().await?;
        let waited = u64::try_from(clock.now().since(asked).as_millis()).unwrap_or(u64::MAX);
        books.longest_wait.fetch_max(waited, SeqCst);

        // Reads the list, and writes it a moment later. Without the lock, another clerk's sale
        // between the two is lost.
        let listed = books.listed[product].load(SeqCst);
        tokio::task::yield_now().await;
        books.listed[product].store(listed + 1, SeqCst);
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

    for turn in 0..MOVES {
        let product = PRODUCTS[turn % PRODUCTS.len()];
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

    let listed: u64 = books.listed.iter().map(|listed| listed.load(SeqCst)).sum();
    let sold = books.sold.load(SeqCst);
    let waited = books.longest_wait.load(SeqCst);
    println!("{sold} sold, {listed} in the books; the longest wait took {waited} ms");
    Ok(if sold == listed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
