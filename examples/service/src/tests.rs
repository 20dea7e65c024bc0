//! Unit tests on the memory backend. They advance a manual clock, so no test waits.

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::Result;
use axum::http::StatusCode;
use leasehold::{Effect, Error, ErrorKind, Lease, Locker, VirtualClock, async_trait};
use leasehold_memory::MemoryBackend;

use crate::{
    PAYMENT_TIMEOUT,
    books::Books,
    pay_with_timeout,
    shop::{REPORT_TIMEOUT, SHIPPING_TIMEOUT, Shop},
};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);
/// The books never respond to a query for this order.
const HUNG_ORDER: i64 = 13;

/// In-memory books that record every write, in order.
struct FakeBooks {
    written: Mutex<Vec<String>>,
    clock: VirtualClock,
    report_time: Duration,
}

impl FakeBooks {
    async fn write(&self, entry: String) -> Result<()> {
        // Without a lock, another instance would interleave here.
        tokio::task::yield_now().await;
        self.written.lock().unwrap().push(entry);
        Ok(())
    }

    fn entries(&self) -> Vec<String> {
        self.written.lock().unwrap().clone()
    }
}

#[async_trait]
impl Books for FakeBooks {
    async fn is_paid(&self, _: &Lease, order: i64) -> Result<bool> {
        if order == HUNG_ORDER {
            pending::<()>().await;
        }
        Ok(self.entries().contains(&format!("payment {order}")))
    }

    async fn record_payment(&self, _: &Lease, order: i64) -> Result<()> {
        self.write(format!("payment {order}")).await
    }

    async fn ship_paid_orders(&self, lease: &Lease) -> Result<()> {
        self.write(format!("shipment in term {}", lease.token())).await
    }

    async fn write_report(&self, _: &Lease, period: i64) -> Result<()> {
        leasehold::sleep(&self.clock, self.report_time).await;
        self.write(format!("report {period}")).await
    }
}

/// Books that never respond.
struct HungBooks;

#[async_trait]
impl Books for HungBooks {
    async fn is_paid(&self, _: &Lease, _: i64) -> Result<bool> {
        pending().await
    }

    async fn record_payment(&self, _: &Lease, _: i64) -> Result<()> {
        pending().await
    }

    async fn ship_paid_orders(&self, _: &Lease) -> Result<()> {
        pending().await
    }

    async fn write_report(&self, _: &Lease, _: i64) -> Result<()> {
        pending().await
    }
}

/// The clock begins at midnight of 1 January 1970.
fn two_instances(report_time: Duration) -> ([Shop; 2], Arc<FakeBooks>) {
    let (server, clock) = MemoryBackend::manual(1);
    let books = Arc::new(FakeBooks { written: Mutex::default(), clock, report_time });
    let instance = || Shop::new(Locker::new(server.clone()), Arc::clone(&books) as _);
    ([instance(), instance()], books)
}

#[tokio::test]
async fn an_order_is_paid_once() {
    let ([one, other], books) = two_instances(SECOND);

    let (first, second) = tokio::try_join!(one.pay(7), other.pay(7)).unwrap();
    assert_ne!(first, second);
    assert_eq!(books.entries(), ["payment 7"]);
}

#[tokio::test]
async fn permanent_lock_error_does_not_suggest_a_retry() {
    let (server, clock) = MemoryBackend::manual(1);
    let books = Arc::new(FakeBooks { written: Mutex::default(), clock, report_time: SECOND });
    let shop = Shop::new(Locker::new(server.clone()), books);

    server.fail_next(Error::new(ErrorKind::Denied, Effect::None, "no permission"));
    assert_eq!(pay_with_timeout(shop.clone(), 7).await.0, StatusCode::INTERNAL_SERVER_ERROR);

    server.set_down(true);
    assert_eq!(pay_with_timeout(shop, 7).await.0, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test]
async fn hung_payment_times_out_and_releases_its_lock() {
    let ([shop, other], books) = two_instances(SECOND);
    let key = format!("order:{HUNG_ORDER}");
    let payment = tokio::spawn(pay_with_timeout(shop, HUNG_ORDER));

    books.clock.advance(PAYMENT_TIMEOUT / 2).await;
    assert!(other.locker.is_locked(&key).await.unwrap());

    books.clock.advance(PAYMENT_TIMEOUT).await;
    assert!(!other.locker.is_locked(&key).await.unwrap());
    assert_eq!(payment.await.unwrap().0, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test]
async fn each_hour_of_a_day_has_one_report() {
    let (shops, books) = two_instances(SECOND);
    for shop in shops {
        tokio::spawn(shop.report_every(HOUR));
    }

    books.clock.advance(HOUR * 24).await;
    assert_eq!(
        books.entries(),
        Vec::from_iter((0..24).map(|hour| format!("report {}", hour * 3_600)))
    );
}

#[tokio::test]
async fn slow_report_never_overlaps_the_next() {
    let (shops, books) = two_instances(HOUR * 9 / 4);
    for shop in shops {
        tokio::spawn(shop.report_every(HOUR));
    }

    books.clock.advance(HOUR * 7).await;
    assert_eq!(books.entries(), [0, 2, 4].map(|hour| format!("report {}", hour * 3_600)));
}

#[tokio::test]
async fn the_next_instance_ships_when_the_leader_stops() {
    let ([leader, next], books) = two_instances(SECOND);

    for shop in [&leader, &next] {
        tokio::spawn(shop.clone().ship_while_leading());
        books.clock.advance(SECOND * 5).await;
    }
    assert!(leader.shipping.is_owner() && !next.shipping.is_owner());

    leader.stop.cancel();
    books.clock.settle().await;
    let term = next.shipping.owner_term().unwrap();
    assert_eq!(books.entries().pop().unwrap(), format!("shipment in term {term}"));
    assert!(leader.locker.shutdown(SECOND).await.is_clean());
}

#[tokio::test]
async fn hung_report_does_not_block_later_ones() {
    let ([shop, other], books) = two_instances(SECOND);
    let hung = Shop::new(shop.locker, Arc::new(HungBooks));
    tokio::spawn(hung.clone().report_every(HOUR));
    books.clock.advance(SECOND).await;

    hung.stop.cancel();
    tokio::spawn(other.report_every(HOUR));
    books.clock.advance(REPORT_TIMEOUT + HOUR / 2).await;
    assert_eq!(books.entries(), [format!("report {}", REPORT_TIMEOUT.as_secs())]);
}

#[tokio::test]
async fn hung_leader_resigns_and_campaigns_again() {
    let ([shop, next], books) = two_instances(SECOND);
    let hung = Shop::new(shop.locker, Arc::new(HungBooks));
    for shop in [&hung, &next] {
        tokio::spawn(shop.clone().ship_while_leading());
        books.clock.advance(SECOND).await;
    }
    assert!(hung.shipping.is_owner());

    books.clock.advance(SHIPPING_TIMEOUT).await;
    assert!(next.shipping.is_owner() && !books.entries().is_empty());

    next.stop.cancel();
    books.clock.settle().await;
    assert!(hung.shipping.is_owner());
}
