use std::sync::Arc;

use async_trait::async_trait;
use leasehold::Config;
use leasehold_testkit::{
    harness::{Harness, Scenario, SimStore, Subject},
    proptest::strategy::Just,
    sim::Node,
};

use crate::{
    TTL,
    code::mailer::{Mailer, Outbox},
    is_caught, once_each, seeds,
};

/// The mails that were sent, of eight.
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

pub(crate) fn harness(wrong: bool) -> Harness<impl Subject<Op = ()>> {
    let start = move |node: Node, store| async move {
        let locker = node.locker_with(Config::default());
        Mailer { locker, outbox: Arc::new(FakeOutbox(store)), wrong }
    };
    let call = |mailer: Arc<Mailer>, ()| async move { mailer.flush().await.ok() };
    let mailer = Scenario::new(Vec::new, start, Just(()), call);
    Harness::new(mailer.holds(|end| once_each(end.store))).ttl(TTL).unfenced()
}

#[test]
fn the_right_mailer_passes() {
    harness(false).check(seeds());
}

#[test]
fn work_that_outlasts_its_lease_is_told_to_keep_it_alive() {
    is_caught(&harness(true), &["done twice", "expired", "`keep_alive()`"]);
}
