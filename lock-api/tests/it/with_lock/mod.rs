//! Tests the runtime behaviour of `#[with_lock]`.
#![cfg(feature = "macros")]
#![allow(clippy::unwrap_used, clippy::future_not_send, reason = "test helpers")]

mod arguments;
mod async_blocks;
mod contention;
mod keys;
mod lockers;
mod returns;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use leasehold::{Clock, Error, ErrorKind, FencingToken, Locker, VirtualClock, with_lock};

use crate::support::{self, Faults, assert_free, manual_locker, ms, secs};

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
    fn expect_lock_error(self) -> Error {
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
    locker: Locker,
    runs: AtomicUsize,
}

impl Shop {
    fn new() -> (Self, Arc<Faults>, VirtualClock) {
        let (locker, faults, clock) = manual_locker();
        (Self { tenant: "t1", locker, runs: AtomicUsize::new(0) }, faults, clock)
    }

    fn runs(&self) -> usize {
        self.runs.load(Ordering::SeqCst)
    }

    fn record_run(&self) {
        self.runs.fetch_add(1, Ordering::SeqCst);
    }

    async fn is_locked(&self, key: &str) -> bool {
        self.locker.is_locked(key).await.unwrap()
    }

    #[with_lock(locker = self.locker, key = "payment:{order.id}", ttl = "30s", wait = "5s")]
    async fn pay(&self, order: &Order) -> Result<u64, PayError> {
        self.record_run();
        if order.id == 13 {
            return Err(PayError::Declined(order.id));
        }
        assert!(self.is_locked(&format!("payment:{}", order.id)).await);
        Ok(order.id)
    }

    #[with_lock(locker = self.locker, key = "slow", ttl = "10s", lease = lease)]
    async fn slow(&self, body: Duration) -> Result<FencingToken, PayError> {
        self.record_run();
        self.locker.runtime().sleep(body).await;
        Ok(lease.token())
    }

    #[with_lock(locker = self.locker, key = "kept", ttl = "3s", keep_alive, max_lifetime = "20s")]
    async fn kept(&self, body: Duration) -> Result<(), PayError> {
        self.locker.runtime().sleep(body).await;
        Ok(())
    }
}

/// Advances the clock from deadline to deadline until the future is ready.
async fn drive<F: Future>(clock: &VirtualClock, future: F) -> F::Output {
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
async fn body_runs_under_the_templated_key_and_releases_it() {
    let (shop, _, _clock) = Shop::new();
    assert_eq!(shop.pay(&order(7)).await.unwrap(), 7);
    assert_free(&shop.locker, "payment:7").await;
}

#[tokio::test]
async fn body_error_is_returned_unchanged() {
    let (shop, _, _clock) = Shop::new();
    assert!(matches!(shop.pay(&order(13)).await, Err(PayError::Declined(13))));
    assert_free(&shop.locker, "payment:13").await;
}

#[tokio::test]
async fn body_does_not_run_if_the_wait_times_out() {
    let (shop, _, clock) = Shop::new();
    let _held = shop.locker.lock("payment:7").label("other").ttl(secs(60)).await.unwrap();

    let started = shop.locker.runtime().now();
    let result = drive(&clock, shop.pay(&order(7))).await;
    assert_eq!(shop.locker.runtime().now().since(started), secs(5), "the wait of the attribute");
    let error = result.unwrap_err().expect_lock_error();
    assert_eq!((error.kind(), error.key().unwrap().as_str()), (ErrorKind::Contended, "payment:7"));
    assert_eq!(shop.runs(), 0);
}

#[tokio::test]
async fn expiry_cancels_the_body_and_returns_lease_lost() {
    let (shop, _, clock) = Shop::new();

    let started = shop.locker.runtime().now();
    let error = drive(&clock, shop.slow(secs(60))).await.unwrap_err().expect_lock_error();
    assert!(error.is_lease_lost());
    assert_eq!(shop.locker.runtime().now().since(started), ms(9_898), "10 s minus 1% and 2 ms");
    assert_eq!(shop.runs(), 1);
}

#[tokio::test]
async fn lease_option_binds_the_lease_in_the_body() {
    let (shop, _, clock) = Shop::new();
    let first = drive(&clock, shop.slow(secs(1))).await.unwrap();
    let second = drive(&clock, shop.slow(secs(1))).await.unwrap();
    assert!(second > first);
}

#[tokio::test]
async fn keep_alive_renews_until_max_lifetime() {
    let (shop, _, clock) = Shop::new();

    drive(&clock, shop.kept(secs(19))).await.unwrap();
    assert_free(&shop.locker, "kept").await;

    let error = drive(&clock, shop.kept(secs(30))).await.unwrap_err().expect_lock_error();
    assert!(error.is_lease_lost());
}

#[tokio::test]
async fn cancelled_call_releases_its_key() {
    let (shop, _, clock) = Shop::new();

    assert!(support::poll_times(shop.slow(secs(5)), 50).await.is_none());
    assert_eq!(shop.runs(), 1);

    clock.settle().await;
    assert_free(&shop.locker, "slow").await;
}

#[tokio::test]
async fn min_hold_keeps_the_key_locked_after_the_body() {
    let (locker, _, clock) = manual_locker();

    daily(&locker).await.unwrap();
    assert!(locker.is_locked("daily").await.unwrap());

    clock.advance(secs(20)).await;
    assert!(!locker.is_locked("daily").await.unwrap());
}

#[with_lock(locker = locker, key = "daily", ttl = "30s", min_hold = "20s", keep_alive = false)]
async fn daily(locker: &Locker) -> leasehold::Result<()> {
    locker.is_locked("daily").await.map(drop)
}

struct Ledger {
    locker: Locker,
    name: tokio::sync::Mutex<String>,
}

impl Ledger {
    #[with_lock(locker = self.locker, key = self.name.lock().await.clone())]
    async fn rename(&self, to: &str) -> leasehold::Result<()> {
        to.clone_into(&mut *self.name.lock().await);
        Ok(())
    }
}

/// The key's expression and the body lock the same mutex.
#[tokio::test]
async fn temporaries_of_options_are_dropped_before_the_body() {
    let (locker, _, _clock) = manual_locker();
    let ledger = Ledger { locker, name: tokio::sync::Mutex::new("old".to_owned()) };

    let renamed = support::poll_times(ledger.rename("new"), 100).await;
    renamed.expect("the call has deadlocked").unwrap();
    assert_eq!(*ledger.name.lock().await, "new");
}
