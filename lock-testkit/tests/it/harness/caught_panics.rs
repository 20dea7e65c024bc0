//! Tests which panics fail a run if the service catches them, as HTTP middleware does.

use std::panic::AssertUnwindSafe;

use futures::{FutureExt as _, future::BoxFuture};
use leasehold_testkit::harness::{Case, Finding};
use tokio::runtime::Runtime;

use super::log_service::{LogHarness, Service, assert_passes, harness};

fn fail() {
    panic!("sold twice");
}

/// Asserts that one request has exactly one finding, whether or not the response is delayed.
#[track_caller]
fn assert_one_finding(harness: &LogHarness) {
    for plan in ["", "delay reply of write by 50ms"] {
        let programs = vec![vec![()]];
        let case = Case { seed: 0, plan: plan.parse().unwrap(), choices: None, programs };

        let expected = Finding::Panicked { client: 1, message: "sold twice".to_owned() };
        assert_eq!(harness.run(&case).run.findings, [expected], "{plan}");
    }
}

/// Checks each kind of failing access, in a request that `middleware` runs.
fn assert_each_access_fails_once(
    middleware: fn(BoxFuture<'static, ()>) -> BoxFuture<'static, Option<()>>,
) {
    assert_one_finding(&harness(move |Service { log, .. }| {
        middleware(async move { log.access("write", |_| fail()).await }.boxed())
    }));
    assert_one_finding(&harness(move |Service { log, .. }| {
        middleware(async move { log.try_access("write", |_| fail()).await.unwrap() }.boxed())
    }));

    let runtime = Runtime::new().unwrap();
    let handle = runtime.handle().clone();
    assert_one_finding(&harness(move |Service { log, .. }| {
        let handle = handle.clone();
        middleware(async move { log.access_on(&handle, "write", async { fail() }).await }.boxed())
    }));
}

#[test]
fn caught_panic_in_access_is_one_finding() {
    assert_each_access_fails_once(|request| {
        AssertUnwindSafe(request).catch_unwind().map(Result::ok).boxed()
    });
}

#[test]
fn panic_in_access_of_spawned_task_is_one_finding() {
    assert_each_access_fails_once(|request| tokio::spawn(request).map(Result::ok).boxed());
}

#[test]
fn uncaught_panic_in_access_is_one_finding() {
    assert_each_access_fails_once(|request| request.map(Some).boxed());
}

#[test]
fn caught_panic_outside_access_passes() {
    assert_passes(&harness(|service| async move {
        let guard = service.locker.acquire("log").await.ok()?;
        let request = service.append(Some(guard.token().get())).map(|_| fail());
        AssertUnwindSafe(request).catch_unwind().await.err().map(drop)
    }));
}
