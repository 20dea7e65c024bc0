//! Tests a mailer whose work takes longer than its TTL.

use std::sync::Arc;

use async_trait::async_trait;
use leasehold::Config;
use leasehold_testkit::{
    harness::{Harness, Node, Scenario, SimStore, Subject},
    proptest::strategy::Just,
};

use crate::{
    TTL, assert_caught, check_unique,
    code::mailer::{Mailer, Outbox},
    seeds,
};

/// An outbox of eight mails. The store lists those that were sent.
struct FakeOutbox(SimStore<Vec<u32>>);

#[async_trait]
impl Outbox for FakeOutbox {
    async fn unsent(&self) -> Vec<u32> {
        self.0.access("read", |sent| (0..8).filter(|mail| !sent.contains(mail)).collect()).await
    }

    async fn send(&self, mail: u32) {
        self.0.access("write", move |sent| sent.push(mail)).await;
    }
}

pub(crate) fn harness(buggy: bool) -> Harness<impl Subject<Op = ()>> {
    let start = move |node: Node, store| async move {
        let locker = node.locker_with(Config::default());
        Mailer { locker, outbox: Arc::new(FakeOutbox(store)), buggy }
    };
    let call = |mailer: Arc<Mailer>, ()| async move { mailer.flush().await.ok() };

    let mailer = Scenario::new(Vec::new, start, Just(()), call);
    Harness::new(mailer.holds(|end| check_unique(end.store))).ttl(TTL).unfenced()
}

#[test]
fn correct_mailer_passes() {
    harness(false).check(seeds());
}

#[test]
fn report_suggests_keep_alive_if_work_outlasts_its_lease() {
    assert_caught(&harness(true), &["done twice", "expired", "`keep_alive()`"]);
}
