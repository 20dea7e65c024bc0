//! What the shop does under locks.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Result, ensure};
use leasehold::{Election, Lease, Locker};

use crate::books::Books;

/// Longer than the clocks of two instances differ.
const REPORT_HOLD: Duration = Duration::from_secs(600);

#[derive(Clone)]
pub(crate) struct Shop {
    pub(crate) locker: Locker,
    pub(crate) shipping: Election,
    books: Arc<dyn Books>,
}

impl Shop {
    pub(crate) fn new(locker: Locker, books: Arc<dyn Books>) -> Self {
        Self { shipping: locker.election("shipping"), locker, books }
    }

    /// Pays an order once, however many instances are asked to. `false`: it was paid before.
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
        self.locker.lock(format!("order:{order}")).keep_alive().with(paying).await?
    }

    /// Every instance asks at the beginning of each period by the wall clock.
    pub(crate) async fn report_every(self, period: Duration) -> Result<()> {
        let seconds = period.as_secs();
        ensure!(seconds > 0, "the period of the report must be at least 1s, value=`{period:?}`");
        loop {
            let now = UNIX_EPOCH.elapsed()?;
            let next = (now.as_secs() / seconds + 1) * seconds;
            self.locker.runtime().sleep(Duration::from_secs(next) - now).await;
            if let Err(error) = self.report(next.try_into()?).await {
                tracing::warn!(period = next, "no report: {error:#}");
            }
        }
    }

    /// Writes the report of a period, unless another instance does or did.
    pub(crate) async fn report(&self, period: i64) -> Result<()> {
        // With a ttl as long as the hold, the key stays taken even if the release is lost.
        let once =
            self.locker.lock(format!("report:{period}")).min_hold(REPORT_HOLD).ttl(REPORT_HOLD);
        match once.keep_alive().with(async |_| self.books.write_report(period).await).await {
            Err(error) if error.is_contended() => Ok(()),
            written => written?,
        }
    }

    /// One instance ships. If it loses its lease, its loop is dropped and it campaigns again.
    pub(crate) async fn ship_while_leading(self) -> Result<()> {
        let shipping = async |lease: Lease| loop {
            if let Err(error) = self.books.ship_paid_orders(&lease).await {
                tracing::warn!("nothing was shipped: {error:#}");
            }
            self.locker.runtime().sleep(Duration::from_secs(1)).await;
        };
        self.shipping.run(shipping).await?
    }
}
