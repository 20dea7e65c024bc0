//! Tests the FIFO check in real time, where only `inspect` reveals who is queued.

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use leasehold::{LockBackend, Runtime};
use leasehold_selftest::broken::{BrokenBackend, Bug};
use leasehold_testkit::{
    __internal::{Profile, generate, in_real_time},
    history::{Call, HistoryBuilder, LeaseRequest, OpId, Options, Outcome, Slack, check},
    suite::{CheckedRun, Criteria, Program},
};

/// The recorder and the backend share a process, so their clocks differ only by rounding.
const SLACK: Slack = Slack { rate_ppm: 500, jitter_ns: 200_000, resolution_ns: 1_000 };

fn criteria() -> Criteria {
    Criteria { options: Options { slack: SLACK, ..Options::default() }, ..Criteria::default() }
}

/// Runs a few programs at a time, and checks the histories afterwards. A busy thread would make the
/// calls of a program overlap, and then any order would be valid.
async fn run(programs: &[Program], start: fn(Runtime) -> BrokenBackend) -> Vec<CheckedRun> {
    let runs = stream::iter(programs).map(async |program| {
        let runtime = Runtime::tokio();
        let backend: Arc<dyn LockBackend> = Arc::new(start(runtime.clone()));
        in_real_time(program, &runtime, &[backend], "").await.unwrap()
    });

    let histories: Vec<_> = runs.buffered(16).collect().await;
    histories.into_iter().map(|history| criteria().judge(history)).collect()
}

fn lifo_backend(runtime: Runtime) -> BrokenBackend {
    BrokenBackend::with_bug(Bug::LastComeFirstServed, runtime)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn generated_programs_catch_lifo_and_pass_fifo() {
    let programs: Vec<Program> = (0..160).map(|seed| generate(Profile::Real, seed)).collect();

    let caught = run(&programs, lifo_backend)
        .await
        .iter()
        .filter(|checked| checked.finding.is_some())
        .count();
    assert!(caught > 0);

    for (checked, program) in run(&programs, BrokenBackend::correct).await.iter().zip(&programs) {
        assert_eq!(checked.finding, None, "{program}");
    }
}

const TTL: u64 = 1_000_000_000;

fn acquire(builder: &mut HistoryBuilder, at: u64, lease: &str) -> OpId {
    let request = LeaseRequest::exclusive(lease, "k", TTL);
    builder.invoke(at, lease, Call::Acquire { request, deadline_ns: 10 * TTL }).unwrap()
}

/// Builds a history with a holder, a waiter, an `inspect` that reports `count` waiters, and a
/// second waiter that is served first. With `third`, another waiter starts together with the first.
fn second_is_served_first(count: usize, third: bool) -> HistoryBuilder {
    let mut builder = HistoryBuilder::new();
    let holder = LeaseRequest::exclusive("h", "k", TTL);
    let holder = builder.invoke(0, "h", Call::TryAcquire(holder)).unwrap();
    builder.returned(0, holder, Outcome::Granted { token: 1, ttl_ns: TTL }).unwrap();

    let first = acquire(&mut builder, 10, "first");
    if third {
        acquire(&mut builder, 10, "third");
    }

    let inspect = builder.invoke(20, "l", Call::Inspect { key: "k".into() }).unwrap();
    let view =
        |token| leasehold_testkit::history::LeaseView { token, mode: None, remaining_ns: None };
    let state = Outcome::State { leases: vec![view(1)], waiters: Some(count) };
    builder.returned(21, inspect, state).unwrap();

    let second = acquire(&mut builder, 30, "second");
    for (at, lease, next, token) in [(40, "h", second, 2), (50, "second", first, 3)] {
        let release = Call::Release { lease: lease.into(), key: "k".into() };
        let release = builder.invoke(at, lease, release).unwrap();
        builder.returned(at, release, Outcome::Released).unwrap();
        builder.returned(at + 1, next, Outcome::Granted { token, ttl_ns: TTL }).unwrap();
    }
    builder
}

#[test]
fn waiter_count_proves_queue_entry_only_if_unambiguous() {
    let verdict = |count, third| {
        let history = second_is_served_first(count, third).finish();
        let options = criteria().options;
        assert!(
            check(&history, &options).verdict.is_ok(),
            "the order is unknown without the count"
        );
        check(&history.with_seen_waiters(), &options).verdict
    };

    assert!(verdict(1, false).is_violation());
    assert!(verdict(0, false).is_ok(), "not in the queue yet");
    assert!(verdict(1, true).is_ok(), "the count may refer to the third waiter");
    assert!(verdict(2, true).is_violation());
}
