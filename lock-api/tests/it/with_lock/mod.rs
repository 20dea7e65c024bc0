//! What a function under `#[with_lock]` does, in every place where it can be.
#![cfg(feature = "macros")]
#![allow(clippy::unwrap_used, clippy::future_not_send, reason = "helpers of tests too")]

mod arguments;
mod contention;
mod keys;
mod lockers;
mod places;
mod returns;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use leasehold::{Clock, Error, ErrorKind, FencingToken, Locker, VirtualClock, with_lock};

use crate::support::{self, Faults, Faulty, assert_untouched, manual, ms, secs};

#[derive(Debug)]
enum PayError {
    Lock(Error),
    Declined(u64),
}

impl From<Error> for PayError {
    fn from(error: Error) -> Self {
        Self::Lock(error)
    }
}

impl PayError {
    fn lock(self) -> Error {
        match self {
            Self::Lock(error) => error,
            Self::Declined(order) => panic!("order {order} was declined"),
        }
    }
}

#[derive(Clone, Debug)]
struct Order {
    id: u64,
    customer: Customer,
}

#[derive(Clone, Debug)]
struct Customer {
    name: String,
    r#type: &'static str,
}

fn order(id: u64) -> Order {
    Order { id, customer: Customer { name: "ann".to_owned(), r#type: "new" } }
}

struct Shop {
    tenant: &'static str,
    locker: Locker<Faulty>,
    bodies: AtomicUsize,
}

impl Shop {
    fn new() -> (Self, Arc<Faults>, VirtualClock) {
        let (locker, faults, clock) = manual();
        (Self { tenant: "t1", locker, bodies: AtomicUsize::new(0) }, faults, clock)
    }

    fn bodies(&self) -> usize {
        self.bodies.load(Ordering::SeqCst)
    }

    fn began(&self) {
        self.bodies.fetch_add(1, Ordering::SeqCst);
    }

    /// The keys that are locked while a body runs.
    async fn sees(&self, key: &str) -> bool {
        self.locker.is_locked(key).await.unwrap()
    }

    #[with_lock(locker = self.locker, key = "payment:{order.id}", ttl = "30s", wait = "5s")]
    async fn pay(&self, order: &Order) -> Result<u64, PayError> {
        self.began();
        if order.id == 13 {
            return Err(PayError::Declined(order.id));
        }
        assert!(self.sees(&format!("payment:{}", order.id)).await);
        Ok(order.id)
    }

    #[with_lock(locker = self.locker, key = "slow", ttl = "10s", lease = lease)]
    async fn slow(&self, body: Duration) -> Result<FencingToken, PayError> {
        self.began();
        self.locker.runtime().sleep(body).await;
        Ok(lease.token())
    }

    #[with_lock(locker = self.locker, key = "kept", ttl = "3s", keep_alive, max_lifetime = "20s")]
    async fn kept(&self, body: Duration) -> Result<(), PayError> {
        self.locker.runtime().sleep(body).await;
        Ok(())
    }
}

/// Turns the clock from deadline to deadline until the future is ready.
async fn run<F: Future>(clock: &VirtualClock, future: F) -> F::Output {
    let mut future = std::pin::pin!(future);
    loop {
        if let Some(output) = support::poll_times(future.as_mut(), 50).await {
            return output;
        }
        let next = clock.next_deadline().unwrap();
        clock.advance(next.since(clock.now())).await;
    }
}

#[tokio::test]
async fn the_body_runs_under_the_key_of_its_arguments_and_gives_it_back() {
    let (shop, _, _clock) = Shop::new();
    assert_eq!(shop.pay(&order(7)).await.unwrap(), 7);
    assert_untouched(&shop.locker, "payment:7").await;
}

#[tokio::test]
async fn the_bodys_own_error_comes_back_as_it_is() {
    let (shop, _, _clock) = Shop::new();
    assert!(matches!(shop.pay(&order(13)).await, Err(PayError::Declined(13))));
    assert_untouched(&shop.locker, "payment:13").await;
}

#[tokio::test]
async fn the_body_never_runs_when_others_hold_the_key_for_all_of_the_wait() {
    let (shop, _, clock) = Shop::new();
    let _held = shop.locker.lock("payment:7").label("other").ttl(secs(60)).await.unwrap();
    let began = shop.locker.runtime().now();
    let paid = run(&clock, shop.pay(&order(7))).await;
    assert_eq!(shop.locker.runtime().now().since(began), secs(5), "the wait of the attribute");
    let error = paid.unwrap_err().lock();
    assert_eq!((error.kind(), error.key().unwrap().as_str()), (ErrorKind::Contended, "payment:7"));
    assert_eq!(shop.bodies(), 0);
}

#[tokio::test]
async fn a_lost_lease_drops_the_body_at_the_local_deadline_and_is_returned() {
    let (shop, _, clock) = Shop::new();
    let began = shop.locker.runtime().now();
    let error = run(&clock, shop.slow(secs(60))).await.unwrap_err().lock();
    assert!(error.is_lease_lost());
    assert_eq!(shop.locker.runtime().now().since(began), ms(9_898), "10 s less 1 % and 2 ms");
    assert_eq!(shop.bodies(), 1);
}

#[tokio::test]
async fn the_body_sees_its_lease_under_the_name_that_was_asked_for() {
    let (shop, _, clock) = Shop::new();
    let first = run(&clock, shop.slow(secs(1))).await.unwrap();
    let second = run(&clock, shop.slow(secs(1))).await.unwrap();
    assert!(second > first);
}

#[tokio::test]
async fn a_kept_lease_lasts_until_its_maximum_lifetime() {
    let (shop, _, clock) = Shop::new();
    run(&clock, shop.kept(secs(19))).await.unwrap();
    assert_untouched(&shop.locker, "kept").await;
    let error = run(&clock, shop.kept(secs(30))).await.unwrap_err().lock();
    assert!(error.is_lease_lost());
}

#[tokio::test]
async fn a_dropped_call_drops_its_body_and_leaves_nothing() {
    let (shop, _, clock) = Shop::new();
    assert!(support::poll_times(shop.slow(secs(5)), 50).await.is_none());
    assert_eq!(shop.bodies(), 1);
    clock.settle().await;
    assert_untouched(&shop.locker, "slow").await;
}

#[tokio::test]
async fn a_minimum_hold_keeps_the_key_taken_after_the_body() {
    let (locker, _, clock) = manual();
    daily(&locker).await.unwrap();
    assert!(locker.is_locked("daily").await.unwrap());
    clock.advance(secs(20)).await;
    assert!(!locker.is_locked("daily").await.unwrap());
}

#[with_lock(locker = locker, key = "daily", ttl = "30s", min_hold = "20s", keep_alive = false)]
async fn daily(locker: &Locker<Faulty>) -> leasehold::Result<()> {
    locker.is_locked("daily").await.map(drop)
}

struct Ledger {
    locker: Locker<Faulty>,
    name: tokio::sync::Mutex<String>,
}

impl Ledger {
    #[with_lock(locker = self.locker, key = self.name.lock().await.clone())]
    async fn rename(&self, to: &str) -> leasehold::Result<()> {
        to.clone_into(&mut *self.name.lock().await);
        Ok(())
    }
}

/// What an option's expression takes for a moment is free again when the body begins.
#[tokio::test]
async fn the_body_can_take_what_the_options_took() {
    let (locker, _, _clock) = manual();
    let ledger = Ledger { locker, name: tokio::sync::Mutex::new("old".to_owned()) };
    let renamed = support::poll_times(ledger.rename("new"), 100).await;
    renamed.expect("it waits for itself").unwrap();
    assert_eq!(*ledger.name.lock().await, "new");
}
