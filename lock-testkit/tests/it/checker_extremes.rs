//! Tests the checkers with the largest token, long durations and many leases.

use leasehold_selftest::brute::allows;
use leasehold_testkit::history::{
    Call, ContentionReason, HistoryBuilder, LeaseRequest, Limits, Mode, Options, Outcome, check,
};

fn try_acquire(lease: &str) -> Call {
    Call::TryAcquire(LeaseRequest::exclusive(lease, "k", 10))
}

#[test]
fn open_call_is_not_granted_after_max_token() {
    let mut history = HistoryBuilder::new();
    let last = history.invoke(0, "c1", try_acquire("a")).unwrap();
    history.returned(0, last, Outcome::Granted { token: u64::MAX, ttl_ns: 10 }).unwrap();
    history.invoke(20, "c2", try_acquire("b")).unwrap();
    let inspect = history.invoke(20, "c1", Call::Inspect { key: "k".into() }).unwrap();
    history.returned(21, inspect, Outcome::State { leases: Vec::new(), waiters: None }).unwrap();
    let history = history.finish();

    assert!(check(&history, &Options::default()).verdict.is_ok());
    assert_eq!(allows(&history, &Options::default()), Some(true));
}

#[test]
fn brute_force_gives_up_on_long_durations() {
    let mut history = HistoryBuilder::new();
    let op = history.invoke(0, "c1", try_acquire("a")).unwrap();
    history.returned(u64::MAX / 8, op, Outcome::Held { reason: ContentionReason::Lease }).unwrap();

    let limits = Limits { explored: 1_000, ..Limits::default() };
    assert_eq!(allows(&history.finish(), &Options { limits, ..Options::default() }), None);
}

fn try_read(number: u64, ttl_ns: u64) -> Call {
    let request = LeaseRequest::exclusive(format!("r{number}"), "k", ttl_ns);
    Call::TryAcquire(LeaseRequest { mode: Mode::Shared { limit: None }, ..request })
}

#[test]
fn many_simultaneous_expiries_are_decided() {
    let mut history = HistoryBuilder::new();
    for number in 1..=60 {
        let reader = history.invoke(0, "c1", try_read(number, 10)).unwrap();
        history.returned(0, reader, Outcome::Granted { token: number, ttl_ns: 10 }).unwrap();
    }

    let writer = history.invoke(10, "c2", try_acquire("w")).unwrap();
    history.returned(10, writer, Outcome::Granted { token: 61, ttl_ns: 10 }).unwrap();

    assert!(check(&history.finish(), &Options::default()).verdict.is_ok());
}

/// Each cancelled call may have left a lease, but only the one that expires last matters.
#[test]
fn cancelled_readers_do_not_multiply_states() {
    let history = |rejected_at| {
        let mut history = HistoryBuilder::new();
        for number in 1..=20 {
            let dropped = history.invoke(number, "c1", try_read(number, 100 + number % 7)).unwrap();
            history.settled(number, dropped).unwrap();
        }
        let writer = history.invoke(rejected_at, "c2", try_acquire("w")).unwrap();
        let held = Outcome::Held { reason: ContentionReason::Lease };
        history.returned(rejected_at, writer, held).unwrap();
        history.finish()
    };
    let limits = Limits { explored: 20_000, ..Limits::default() };
    let verdict = |at| check(&history(at), &Options { limits, ..Options::default() }).verdict;

    // The last lease expires at 20 + 100 + 20 % 7 = 126.
    assert!(verdict(125).is_ok());
    assert!(verdict(126).is_violation());
}
