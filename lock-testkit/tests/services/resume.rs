//! Tests a payer that finishes its open payments when it restarts.
//!
//! The bug: if the provider's status can't be read then, the payment is made again. That takes a
//! crash with a restart and a lost message, but no late write.

use std::{collections::BTreeSet, sync::Arc};

use leasehold::{Config, Locker};
use leasehold_testkit::{
    harness::{Harness, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};

use crate::{TTL, assert_caught, check_unique, seeds};

#[derive(Debug, Default)]
struct Payments {
    last_id: u32,
    /// The client and the ID of each payment that has begun, but is not known to be made.
    open: BTreeSet<(u32, u32)>,
    /// The provider's record.
    paid: Vec<u32>,
}

struct Payer {
    client: u32,
    locker: Locker,
    store: SimStore<Payments>,
}

impl Payer {
    async fn pay(&self) -> Option<()> {
        let _guard = self.locker.acquire("payments").await.ok()?;
        let client = self.client;
        let open = move |data: &mut Payments| {
            data.last_id += 1;
            data.open.insert((client, data.last_id));
            data.last_id
        };

        let id = self.store.try_access("open", open).await.ok()?;
        self.store.try_access("pay", move |data| data.paid.push(id)).await.ok()?;
        self.close(id).await
    }

    async fn resume(&self, buggy: bool) -> Option<()> {
        let open = self.store.access("list", |data| data.open.clone()).await;

        for (_, id) in open.into_iter().filter(|(client, _)| *client == self.client) {
            let status = self.store.try_access("status", move |data| data.paid.contains(&id)).await;
            let is_paid = if buggy { status.unwrap_or(false) } else { status.ok()? };
            if !is_paid {
                self.store.try_access("pay", move |data| data.paid.push(id)).await.ok()?;
            }
            self.close(id).await?;
        }
        Some(())
    }

    async fn close(&self, id: u32) -> Option<()> {
        let payment = (self.client, id);
        self.store.try_access("close", move |data| data.open.remove(&payment)).await.ok()?;
        Some(())
    }
}

pub(crate) fn harness(buggy: bool) -> Harness<impl Subject<Op = ()>> {
    let start = move |node: Node, store| async move {
        let locker = node.locker_with(Config::default());
        let payer = Payer { client: node.number(), locker, store };
        payer.resume(buggy).await;
        payer
    };
    let request = |payer: Arc<Payer>, ()| async move { payer.pay().await };

    let scenario = Scenario::new(Payments::default, start, Just(()), request)
        .holds(|end| check_unique(&end.store.paid));
    Harness::new(scenario).ttl(TTL).points(&["open", "pay", "close", "status"]).unfenced()
}

#[test]
fn correct_payer_passes() {
    harness(false).check(seeds());
}

#[test]
fn lost_message_after_a_restart_is_found_under_unfenced() {
    assert_caught(&harness(true), &["done twice", "crash", "of status"]);
}
