//! The shop's payment, periodic job and leader.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context as _, Result};
use leasehold::{Election, Lease, Locker, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::books::Books;

/// The time limit of a report. Its lease is renewed, so a hung report would block all later ones.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_secs(3 * 3_600);

/// The time limit of a shipment, after which the leader lets another instance try.
pub(crate) const SHIPPING_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct Shop {
    pub(crate) locker: Locker,
    pub(crate) shipping: Election,
    /// Stops the job and the leader after their current work.
    pub(crate) stop: CancellationToken,
    books: Arc<dyn Books>,
}

impl Shop {
    pub(crate) fn new(locker: Locker, books: Arc<dyn Books>) -> Self {
        Self {
            shipping: locker.election("shipping"),
            locker,
            stop: CancellationToken::new(),
            books,
        }
    }

    /// Pays an order once, however many instances get the request. Returns `false` if it was
    /// already paid.
    pub(crate) async fn pay(&self, order: i64) -> Result<bool> {
        let paying = async |lease: Lease| {
            if self.books.is_paid(&lease, order).await? {
                return Ok(false);
            }

            // The card is charged here. No fence guards a payment provider, so it gets the order
            // as its idempotency key.
            self.books.record_payment(&lease, order).await?;
            Ok(true)
        };

        self.locker.lock(format!("order:{order}")).with(paying).await?
    }

    /// One instance writes the report of each period.
    pub(crate) async fn report_every(self, period: Duration) -> Result<()> {
        let job =
            self.locker.job("report", period).catch_panics().family("report").stop_on(&self.stop);
        let reporting = job.run(async |lease, start| {
            let second = start.duration_since(UNIX_EPOCH)?.as_secs();
            let report = self.books.write_report(&lease, second.try_into()?);
            self.within(REPORT_TIMEOUT, report).await.context("the report timed out")?
        });
        Ok(reporting.await?)
    }

    /// One instance ships. If it loses its lease or a shipment hangs, it campaigns again.
    pub(crate) async fn ship_while_leading(self) -> Result<()> {
        let shipping = async |lease: Lease| {
            while !self.stop.is_cancelled() {
                match self.within(SHIPPING_TIMEOUT, self.books.ship_paid_orders(&lease)).await {
                    Some(Ok(())) => {}
                    Some(Err(error)) => {
                        tracing::warn!("shipping failed, and will be retried: {error:#}");
                    }
                    None => {
                        tracing::warn!("shipping timed out, so this instance resigns");
                        return;
                    }
                }
                let pause = self.locker.runtime().sleep(Duration::from_secs(1));
                self.stop.run_until_cancelled(pause).await;
            }
        };

        while !self.stop.is_cancelled() {
            self.shipping.run_until(&self.stop, &shipping).await?;
        }
        Ok(())
    }

    /// Cancels `work` after `limit`. The fence covers a write that is still running.
    async fn within<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let runtime = self.locker.runtime();
        timeout_at(runtime.clock(), runtime.now() + limit, work).await
    }
}
