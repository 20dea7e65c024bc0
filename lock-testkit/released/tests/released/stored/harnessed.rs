//! The service whose cases are in `cases-COMMIT.txt`. The released code ran this very file.

use std::time::Duration;

use leasehold::Locker;
use leasehold_testkit::{
    harness::{Harness, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};

struct BoxOffice {
    locker: Locker,
    sold: SimStore<usize>,
}

impl BoxOffice {
    /// Returns the number of the ticket, and for how long the lease was still valid.
    async fn sell(&self) -> Option<(usize, Duration)> {
        let guard = self.locker.lock("tickets").keep_alive().await.ok()?;
        let number = self.sold.access("read", |sold| *sold).await;
        self.sold.access("write", move |sold| *sold = number + 1).await;

        let remaining = guard.remaining();
        guard.finish().await.ok()?;
        Some((number, remaining))
    }
}

pub(crate) fn harness() -> Harness<impl Subject<Op = (), Out = (usize, Duration)>> {
    let start = |node: Node, sold| async move { BoxOffice { locker: node.locker(), sold } };
    let scenario =
        Scenario::new(|| 0, start, Just(()), |office, ()| async move { office.sell().await });
    Harness::new(scenario).with_shutdowns()
}
