//! Tests that a locker survives a panic of the metrics recorder.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

use crate::support::{manual_locker, poll_until_stalled};

struct PanickingRecorder;

impl Recorder for PanickingRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        panic!("injected panic")
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// `is_locked` takes two pending releases to send them, and recording the first one panics.
#[tokio::test]
async fn recorder_panic_during_release_does_not_block_requests() {
    let (locker, _, clock) = manual_locker();
    drop((locker.read("k").await.unwrap(), locker.read("k").await.unwrap()));

    let query = AssertUnwindSafe(|| poll_until_stalled(pin!(locker.is_locked("k"))));
    metrics::with_local_recorder(&PanickingRecorder, || catch_unwind(query)).unwrap_err();

    clock.settle().await;
    let result =
        poll_until_stalled(pin!(locker.try_acquire("k"))).expect("no release may be pending");
    assert!(result.unwrap().is_some());
}
