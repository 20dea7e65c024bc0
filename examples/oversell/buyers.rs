//! Runs concurrent buyers, and counts their outcomes.

use std::time::Duration;

use leasehold::Locker;
use tokio::task::JoinSet;

use crate::{
    demo::{BoxError, ITEM},
    shop::{Sale, Shop},
};

/// The acquire timeout, which is long enough for every buyer to get the lock.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The outcomes of a group of buyers.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// How many orders were accepted.
    pub(crate) accepted: u32,
    /// How many buyers found the item sold out.
    pub(crate) sold_out: u32,
    /// How many purchases failed.
    pub(crate) failed: u32,
    /// The error of the first failed purchase.
    pub(crate) reason: Option<String>,
}

impl Tally {
    /// Adds the outcomes of another group.
    pub(crate) fn add(&mut self, other: Self) {
        self.accepted += other.accepted;
        self.sold_out += other.sold_out;
        self.failed += other.failed;
        self.reason = self.reason.take().or(other.reason);
    }

    fn count(&mut self, sale: Result<Sale, BoxError>) {
        match sale {
            Ok(Sale::Accepted) => self.accepted += 1,
            Ok(Sale::SoldOut) => self.sold_out += 1,
            Err(error) => {
                self.failed += 1;
                self.reason.get_or_insert_with(|| error.to_string());
            }
        }
    }
}

/// Serves each buyer in a separate task, under the lock if there is a locker.
pub(crate) async fn serve(shop: &Shop, locker: Option<&Locker>, buyers: u32) -> Tally {
    let mut tasks = JoinSet::new();
    for _ in 0..buyers {
        tasks.spawn(buy(shop.clone(), locker.cloned()));
    }

    let mut tally = Tally::default();
    while let Some(sale) = tasks.join_next().await {
        tally.count(sale.unwrap_or_else(|panic| Err(panic.into())));
    }
    tally
}

async fn buy(shop: Shop, locker: Option<Locker>) -> Result<Sale, BoxError> {
    shop.sleep_up_to(Duration::from_millis(60)).await; // staggers the arrivals
    match locker {
        None => shop.sell().await,
        Some(locker) => locker.lock(ITEM).wait(TIMEOUT).with(|_lease| shop.sell()).await?,
    }
}
