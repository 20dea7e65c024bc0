//! Tests the checkers on offers: short leases that get their full TTL when the waiter accepts them.

use leasehold_selftest::brute;
use leasehold_testkit::{
    history::{Call, History, HistoryBuilder, LeaseRequest, LeaseView, Options, Outcome, Slack},
    suite::Criteria,
};

const SECOND: u64 = 1_000_000_000;
const TTL: u64 = 7 * SECOND;

/// Builds a history in which a waiter is granted token 1, and `inspect` shows the `remaining` time
/// before and after `acquire` returns. Events are `step` apart.
fn inspected_twice(step: u64, remaining: [Option<u64>; 2]) -> History {
    let mut history = HistoryBuilder::new();
    let inspect = |history: &mut HistoryBuilder, at, remaining: Option<u64>| {
        let op = history.invoke(at, "looker", Call::Inspect { key: "k".into() }).unwrap();
        let view = |left| LeaseView { token: 1, mode: None, remaining_ns: Some(left) };
        let leases = remaining.map(view).into_iter().collect();
        history.returned(at, op, Outcome::State { leases, waiters: None }).unwrap();
    };

    let request = LeaseRequest::exclusive("a", "k", TTL);
    let wait = history.invoke(0, "a", Call::Acquire { request, deadline_ns: 9 * TTL }).unwrap();
    inspect(&mut history, step, remaining[0]);
    history.returned(2 * step, wait, Outcome::Granted { token: 1, ttl_ns: TTL }).unwrap();
    inspect(&mut history, 3 * step, remaining[1]);
    history.finish()
}

fn server_options() -> Options {
    Options { slack: Slack::late_by_micros(1), ..Options::default() }
}

fn is_allowed(history: History, options: Options) -> bool {
    Criteria { options, ..Criteria::default() }.judge(history).finding.is_none()
}

#[test]
fn offer_may_be_short_only_until_acquire_returns() {
    for (remaining, allowed) in [
        ([Some(3 * SECOND), Some(TTL)], true),
        ([Some(3 * SECOND), Some(3 * SECOND)], false),
        ([Some(3 * SECOND), None], false),
        ([Some(SECOND / 2), Some(TTL)], false),
    ] {
        let history = inspected_twice(1, remaining);
        assert_eq!(brute::allows(&history, &server_options()), Some(allowed), "{remaining:?}");
        assert_eq!(is_allowed(history.clone(), server_options()), allowed, "{remaining:?}");
        assert!(!is_allowed(history, Options::default()), "exact time has no offers");
    }
}

#[test]
fn waiter_is_overtaken_only_if_its_offer_can_have_expired() {
    for (overtaken_at, allowed) in [(3 * SECOND, true), (SECOND / 2, false)] {
        let mut history = HistoryBuilder::new();
        let request = |lease| LeaseRequest::exclusive(lease, "k", TTL);
        let wait = Call::Acquire { request: request("a"), deadline_ns: 9 * TTL };
        let wait = history.invoke(0, "a", wait).unwrap();
        history.enqueued(0, wait).unwrap();

        let release = Call::Release { lease: "b".into(), key: "k".into() };
        for (call, outcome) in [
            (Call::TryAcquire(request("b")), Outcome::Granted { token: 2, ttl_ns: TTL }),
            (release, Outcome::Released),
        ] {
            let op = history.invoke(overtaken_at, "b", call).unwrap();
            history.returned(overtaken_at, op, outcome).unwrap();
        }

        history.returned(overtaken_at, wait, Outcome::Granted { token: 3, ttl_ns: TTL }).unwrap();
        assert_eq!(is_allowed(history.finish(), server_options()), allowed, "{overtaken_at} ns");
    }
}
