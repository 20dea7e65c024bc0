//! The shop in memory. Time is paused, so no test waits.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::Result;
use leasehold::{Lease, Locker, async_trait};
use leasehold_memory::MemoryBackend;

use crate::{books::Books, shop::Shop};

/// What was written, in order.
#[derive(Default)]
struct Entries(Mutex<Vec<String>>);

impl Entries {
    async fn write(&self, entry: String) -> Result<()> {
        // Without a lock, another instance would get in here.
        tokio::task::yield_now().await;
        self.0.lock().unwrap().push(entry);
        Ok(())
    }

    fn all(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

#[async_trait]
impl Books for Entries {
    async fn is_paid(&self, _: &Lease, order: i64) -> Result<bool> {
        Ok(self.all().contains(&format!("payment {order}")))
    }

    async fn record_payment(&self, _: &Lease, order: i64) -> Result<()> {
        self.write(format!("payment {order}")).await
    }

    async fn ship_paid_orders(&self, lease: &Lease) -> Result<()> {
        self.write(format!("shipment in term {}", lease.token())).await
    }

    async fn write_report(&self, period: i64) -> Result<()> {
        self.write(format!("report {period}")).await
    }
}

fn two_instances() -> ([Shop; 2], Arc<Entries>) {
    let (server, books) = (MemoryBackend::new(), Arc::new(Entries::default()));
    ([server.clone(), server].map(|it| Shop::new(Locker::new(it), Arc::clone(&books) as _)), books)
}

#[tokio::test(start_paused = true)]
async fn an_order_is_paid_once() {
    let ([one, other], books) = two_instances();
    let (first, second) = tokio::try_join!(one.pay(7), other.pay(7)).unwrap();
    assert_ne!(first, second);
    assert_eq!(books.all(), ["payment 7"]);
}

#[tokio::test(start_paused = true)]
async fn an_instance_whose_clock_is_late_writes_no_second_report() {
    let ([early, late], books) = two_instances();
    early.report(1).await.unwrap();
    late.locker.runtime().sleep(Duration::from_secs(300)).await;
    late.report(1).await.unwrap();
    late.report(2).await.unwrap();
    assert_eq!(books.all(), ["report 1", "report 2"]);
}

#[tokio::test(start_paused = true)]
async fn the_next_instance_ships_when_the_leader_shuts_down() {
    let ([leader, next], books) = two_instances();
    let a_while = || next.locker.runtime().sleep(Duration::from_secs(5));
    for shop in [&leader, &next] {
        tokio::spawn(shop.clone().ship_while_leading());
        a_while().await;
    }
    assert!(leader.shipping.is_owner() && !next.shipping.is_owner());

    assert!(leader.locker.shutdown(Duration::from_secs(10)).await.is_clean());
    a_while().await;
    let term = next.shipping.owner_term().unwrap();
    assert_eq!(books.all().pop().unwrap(), format!("shipment in term {term}"));
}
