use std::{sync::Arc, time::Duration};

use leasehold::{Config, Locker, async_trait};
use leasehold_testkit::{
    harness::{Harness, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};

// Your service: it sells tickets, and reaches its data through a trait.

#[async_trait]
trait Tickets: Send + Sync {
    async fn sold(&self) -> usize;
    async fn sell(&self, number: usize);
}

struct BoxOffice {
    locker: Locker,
    tickets: Box<dyn Tickets>,
}

impl BoxOffice {
    async fn buy(&self) -> leasehold::Result<usize> {
        let _guard = self.locker.acquire("tickets").await?;
        let number = self.tickets.sold().await;
        self.tickets.sell(number).await;
        Ok(number)
    }
}

// Your test: the same trait on the simulator's store, which holds the numbers that were sold.

struct FakeTickets(SimStore<Vec<usize>>);

#[async_trait]
impl Tickets for FakeTickets {
    async fn sold(&self) -> usize {
        self.0.access("read", |sold| sold.len()).await
    }

    async fn sell(&self, number: usize) {
        self.0.access("write", move |sold| sold.push(number)).await;
    }
}

pub(crate) fn harness() -> Harness<impl Subject<Op = ()>> {
    let start = |node: Node, store| async move {
        let locker = node.locker_with(Config::default());
        BoxOffice { locker, tickets: Box::new(FakeTickets(store)) }
    };
    let request = |office: Arc<BoxOffice>, ()| async move { office.buy().await.ok() };

    let scenario = Scenario::new(Vec::new, start, Just(()), request).holds(|end| {
        let is_unique = end.store.is_sorted_by(|one, next| one < next);
        if is_unique { Ok(()) } else { Err(format!("sold twice: {:?}", end.store)) }
    });

    // 30 s is the TTL of `Config::default()`.
    Harness::new(scenario).ttl(Duration::from_secs(30))
}

#[test]
fn no_ticket_is_sold_twice() {
    let harness = harness().unfenced();
    harness.check(200);
}
