//! Pays for an order, with retries.
//!
//! The bug: each attempt has its own idempotency key, so a retry after `LeaseLost` charges again.

use leasehold::Locker;
use std::{sync::Arc, time::Duration};

#[async_trait::async_trait]
pub(crate) trait Billing: Send + Sync {
    async fn is_paid(&self, order: u32) -> bool;
    async fn charge(&self, order: u32, idempotency_key: String);
    async fn mark_paid(&self, order: u32);
}

pub(crate) struct Payments {
    pub(crate) locker: Locker,
    pub(crate) billing: Arc<dyn Billing>,
    pub(crate) buggy: bool,
}

impl Payments {
    pub(crate) async fn pay(&self, order: u32) -> anyhow::Result<()> {
        for attempt in 0..4 {
            let key = if self.buggy { format!("{order}-{attempt}") } else { order.to_string() };
            let lock = self.locker.lock(format!("order:{order}")).keep_alive();
            let payment = lock.with(|_| async {
                if !self.billing.is_paid(order).await {
                    self.billing.charge(order, key).await;
                    self.billing.mark_paid(order).await;
                }
            });

            match payment.await {
                Ok(()) => return Ok(()),
                Err(error) if error.is_retryable() || error.is_lease_lost() => {
                    tokio::time::sleep(Duration::from_millis(200 << attempt)).await;
                }
                Err(error) => return Err(error.into()),
            }
        }

        anyhow::bail!("order {order}: gave up")
    }
}
