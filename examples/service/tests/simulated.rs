//! The shop in the simulator, with its leader and its periodic job, under faults.
#![cfg(feature = "__slow_tests")]

#[expect(dead_code, reason = "the simulator's store stands in for the database")]
#[path = "../src/books.rs"]
mod books;
#[path = "../src/shop.rs"]
mod shop;

#[cfg(test)]
mod harness {
    use std::{collections::BTreeMap, sync::Arc, time::Duration};

    use anyhow::{Result, ensure};
    use leasehold::{
        Config, Lease, async_trait,
        fenced::{Admission, FenceGate},
    };
    use leasehold_testkit::harness::{Harness, Kinds, Node, Scenario, SimStore, Subject};

    use crate::{books::Books, shop::Shop};

    const PERIOD: Duration = Duration::from_secs(20);

    /// The tables of the database.
    #[derive(Debug, Default)]
    struct Tables {
        fences: BTreeMap<String, FenceGate>,
        payments: Vec<i64>,
        reports: Vec<i64>,
    }

    struct SimBooks {
        store: SimStore<Tables>,
        is_fenced: bool,
    }

    impl SimBooks {
        /// Runs a statement behind the fence, as the database does.
        async fn fenced<T: Send + 'static>(
            &self,
            point: &str,
            lease: &Lease,
            statement: impl FnOnce(&mut Tables) -> T + Send + 'static,
        ) -> Result<T> {
            let name = lease.fence_name();
            let fence = lease.fence();
            let is_fenced = self.is_fenced;

            let transaction = move |tables: &mut Tables| {
                let admitted = tables.fences.entry(name).or_default().admit(fence);
                ensure!(!is_fenced || admitted == Admission::Admitted, "the token is stale");
                Ok(statement(tables))
            };
            self.store.try_access(point, transaction).await?
        }
    }

    #[async_trait]
    impl Books for SimBooks {
        async fn is_paid(&self, lease: &Lease, order: i64) -> Result<bool> {
            self.fenced("read", lease, move |tables| tables.payments.contains(&order)).await
        }

        async fn record_payment(&self, lease: &Lease, order: i64) -> Result<()> {
            self.fenced("write", lease, move |tables| tables.payments.push(order)).await
        }

        async fn ship_paid_orders(&self, lease: &Lease) -> Result<()> {
            self.fenced("ship", lease, |_| ()).await
        }

        async fn write_report(&self, lease: &Lease, period: i64) -> Result<()> {
            self.fenced("report", lease, move |tables| tables.reports.push(period)).await
        }
    }

    fn check_unique(action: &str, rows: &[i64]) -> Result<(), String> {
        let duplicate = rows.iter().enumerate().find(|(index, row)| rows[..*index].contains(row));
        duplicate.map_or(Ok(()), |(_, row)| Err(format!("{action} twice: {row}")))
    }

    /// Clients pay two orders. Each payment is followed by one period, so that the job can run.
    fn shops(is_fenced: bool, has_jobs: bool) -> Harness<impl Subject<Op = i64>> {
        let start = move |node: Node, store| async move {
            let books = Arc::new(SimBooks { store, is_fenced });
            let shop = Shop::new(node.locker_with(Config::default()), books);
            if has_jobs {
                // A panic in any task fails the run, so an error can't go unnoticed.
                let reporting = shop.clone().report_every(PERIOD);
                let shipping = shop.clone().ship_while_leading();
                tokio::spawn(async { reporting.await.unwrap() });
                tokio::spawn(async { shipping.await.unwrap() });
            }
            shop
        };

        let customer = |shop: Arc<Shop>, order| async move {
            let paid = shop.pay(order).await.ok();
            shop.locker.runtime().sleep(PERIOD).await;
            paid
        };

        let scenario = Scenario::new(Tables::default, start, 1..=2_i64, customer)
            .holds(|end| check_unique("paid", &end.store.payments))
            .holds(|end| check_unique("reported", &end.store.reports));
        Harness::new(scenario).ttl(Duration::from_secs(30)).clients(2).operations(2)
    }

    #[test]
    fn no_order_is_paid_twice_and_no_period_has_two_reports() {
        let points = &["read", "write", "ship", "report"];
        // No fence can tell that a period had its report, so the server keeps its data.
        shops(true, true).kinds(Kinds::Survivable).points(points).check(12);
    }

    #[test]
    fn only_the_fence_keeps_an_order_from_being_paid_twice() {
        shops(true, false).check(30);

        let search = shops(false, false).hunt(0, 200);
        let message = search.failure.map(|failure| failure.sentence()).unwrap_or_default();
        assert!(message.starts_with("paid twice"), "{message:?}");
    }
}
