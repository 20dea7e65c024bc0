//! The shop, whose sales are a read-modify-write of the stock.

use std::{sync::Arc, time::Duration};

use leasehold::{Runtime, async_trait};

use crate::demo::BoxError;

/// Storage for the stock. Reads and writes are separate requests, as with any database.
#[async_trait]
pub(crate) trait Stock: Send + Sync {
    /// How many items are left.
    async fn read(&self) -> Result<u32, BoxError>;

    /// Stores the number of items left.
    async fn write(&self, left: u32) -> Result<(), BoxError>;
}

/// How an attempt to buy ended.
pub(crate) enum Sale {
    /// The order was accepted, and must be shipped.
    Accepted,
    /// Nothing was left.
    SoldOut,
}

/// Sells from a stock. Clones are the same shop.
#[derive(Clone)]
pub(crate) struct Shop {
    pub(crate) stock: Arc<dyn Stock>,
    pub(crate) runtime: Runtime,
}

impl Shop {
    /// Sells one item: reads the stock, works on the order, writes what is left.
    ///
    /// Without a lock, this overwrites any sale made between the read and the write.
    pub(crate) async fn sell(&self) -> Result<Sale, BoxError> {
        let left = self.stock.read().await?;
        let Some(left_after) = left.checked_sub(1) else {
            return Ok(Sale::SoldOut);
        };

        self.sleep_up_to(Duration::from_millis(8)).await; // the payment, the invoice, …
        self.stock.write(left_after).await?;
        Ok(Sale::Accepted)
    }

    /// Sleeps for a random time of at most `max`.
    pub(crate) async fn sleep_up_to(&self, max: Duration) {
        self.runtime.sleep(max.mul_f64(self.runtime.entropy().unit())).await;
    }
}
