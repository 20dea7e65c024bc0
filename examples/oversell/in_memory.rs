//! The demo in one process, with the stock and the lock in memory.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use leasehold::{LockBackend, Locker, async_trait};
use leasehold_memory::MemoryBackend;
use tokio::task::JoinSet;

use crate::{
    buyers::{self, Tally},
    demo::{BoxError, Demand, WORKERS, run_demo, shares},
    report::Round,
    shop::{Shop, Stock},
};

/// The report's description of where the shop runs.
const SETUP: &str = "4 worker tasks of one process, stock and lock in memory";

/// An in-memory stock that yields on every request, as a remote database would.
#[derive(Debug)]
struct MemoryStock(AtomicU32);

#[async_trait]
impl Stock for MemoryStock {
    async fn read(&self) -> Result<u32, BoxError> {
        tokio::task::yield_now().await;
        Ok(self.0.load(Ordering::SeqCst))
    }

    async fn write(&self, left: u32) -> Result<(), BoxError> {
        tokio::task::yield_now().await;
        self.0.store(left, Ordering::SeqCst);
        Ok(())
    }
}

/// Runs both rounds and prints the report. Returns whether the lock prevented overselling.
pub(crate) fn run(demand: Demand) -> Result<bool, BoxError> {
    run_demo(demand, SETUP.to_owned(), run_round)
}

/// Serves all buyers once, starting with a full stock.
fn run_round(demand: Demand, locked: bool) -> Result<Round, BoxError> {
    let executor = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKERS as usize)
        .enable_time()
        .build()?;
    executor.block_on(serve(demand, locked))
}

async fn serve(demand: Demand, locked: bool) -> Result<Round, BoxError> {
    let backend = MemoryBackend::new();
    let runtime = backend.runtime().clone();
    let locker = locked.then(|| Locker::new(backend));
    let stock = Arc::new(MemoryStock(AtomicU32::new(demand.items)));
    let shop = Shop { stock, runtime: runtime.clone() };

    let started = runtime.now();
    let mut workers = JoinSet::new();
    for buyers in shares(demand.buyers) {
        let shop = shop.clone();
        let locker = locker.clone();
        workers.spawn(async move { buyers::serve(&shop, locker.as_ref(), buyers).await });
    }

    let mut tally = Tally::default();
    while let Some(worker) = workers.join_next().await {
        tally.add(worker?);
    }
    Ok(Round { tally, left: shop.stock.read().await?, elapsed: runtime.now().since(started) })
}
