//! A recorder that panics.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

use crate::support::{manual, poll_now};

struct Broken;

impl Recorder for Broken {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        panic!("as the test wants it")
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// The question has taken two releases to send them, and the report of the first one panics.
#[tokio::test]
async fn a_panic_while_releases_are_sent_holds_up_no_later_request() {
    let (locker, _, clock) = manual();
    drop((locker.read("k").await.unwrap(), locker.read("k").await.unwrap()));
    let asking = AssertUnwindSafe(|| poll_now(pin!(locker.is_locked("k"))));
    metrics::with_local_recorder(&Broken, || catch_unwind(asking)).unwrap_err();
    clock.settle().await;
    let tried = poll_now(pin!(locker.try_acquire("k"))).expect("nothing is left to wait for");
    assert!(tried.unwrap().is_some());
}
