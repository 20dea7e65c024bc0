//! Everything in this process: the stock, the lock, and several worker tasks that serve the buyers.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use leasehold::{LockBackend, Locker, async_trait};
use leasehold_memory::MemoryBackend;
use tokio::task::JoinSet;

use crate::{
    crowd::{self, Tally},
    play::{Demand, Problem, WORKERS, play, shares},
    report::Round,
    shop::{Shop, Stock},
};

/// Where the shop runs, in the words of the report.
const PLACE: &str = "4 worker tasks of one process, stock and lock in memory";

/// A stock in memory that behaves as one behind a network: every request lets others run.
#[derive(Debug)]
struct MemoryStock(AtomicU32);

#[async_trait]
impl Stock for MemoryStock {
    async fn read(&self) -> Result<u32, Problem> {
        tokio::task::yield_now().await;
        Ok(self.0.load(Ordering::SeqCst))
    }

    async fn write(&self, left: u32) -> Result<(), Problem> {
        tokio::task::yield_now().await;
        self.0.store(left, Ordering::SeqCst);
        Ok(())
    }
}

/// Plays both rounds and prints them. Returns whether the lock made the difference.
pub(crate) fn present(demand: Demand) -> Result<bool, Problem> {
    play(demand, PLACE.to_owned(), round)
}

/// Opens the shop for one crowd.
fn round(demand: Demand, locked: bool) -> Result<Round, Problem> {
    let threads = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKERS as usize)
        .enable_time()
        .build()?;
    threads.block_on(serve(demand, locked))
}

async fn serve(demand: Demand, locked: bool) -> Result<Round, Problem> {
    let backend = MemoryBackend::new();
    let runtime = backend.runtime().clone();
    let locker = locked.then(|| Locker::new(backend));
    let stock = Arc::new(MemoryStock(AtomicU32::new(demand.items)));
    let shop = Shop { stock, runtime: runtime.clone() };

    let opened = runtime.now();
    let mut workers = JoinSet::new();
    for buyers in shares(demand.buyers) {
        let shop = shop.clone();
        let locker = locker.clone();
        workers.spawn(async move { crowd::serve(&shop, locker.as_ref(), buyers).await });
    }

    let mut tally = Tally::default();
    while let Some(worker) = workers.join_next().await {
        tally.add(worker?);
    }
    Ok(Round { tally, left: shop.stock.read().await?, took: runtime.now().since(opened) })
}
