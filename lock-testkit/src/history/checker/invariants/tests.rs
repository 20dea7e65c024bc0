//! Tests each invariant with a valid history, and with a small change that violates it.

use super::*;
use crate::{
    history::samples::random_history,
    history::{Call, ContentionReason, HistoryBuilder, LeaseRequest, Mode, Outcome, checker::lock},
    searches::seeds,
};

/// Builds a history of instantaneous operations from rows of `(time, client, call, outcome)`.
fn history_of(rows: &[(u64, &str, Call, Outcome)]) -> History {
    let mut builder = HistoryBuilder::new();
    for (at, client, call, outcome) in rows {
        let op = builder.invoke(*at, *client, call.clone()).unwrap();
        builder.returned(*at, op, outcome.clone()).unwrap();
    }
    builder.finish()
}

/// Returns a call that locks the key `k` with a TTL of 10 ns.
fn try_acquire(lease: &str) -> Call {
    Call::TryAcquire(LeaseRequest::exclusive(lease, "k", 10))
}

fn granted(token: u64) -> Outcome {
    Outcome::Granted { token, ttl_ns: 10 }
}

fn extend(lease: &str) -> Call {
    Call::Extend { lease: lease.into(), key: "k".into(), ttl_ns: 10 }
}

fn release(lease: &str) -> Call {
    Call::Release { lease: lease.into(), key: "k".into() }
}

/// Returns the guarantees that `history` violates. Asserts that the lock checker agrees, except on
/// liveness (G7), which it does not check.
fn checked_violations(history: &History) -> Vec<Guarantee> {
    let bounds = Bounds { wake_within_ns: Some(3) };
    let violations: Vec<Guarantee> = broken(history, &Options::default(), bounds)
        .iter()
        .map(|violation| violation.guarantee)
        .collect();

    let verdict = lock::check(history, &Options::default()).verdict;
    let expected = violations.iter().any(|guarantee| *guarantee != Guarantee::G7);
    assert_eq!(verdict.is_violation(), expected, "{violations:?} {verdict:?}");
    violations
}

#[test]
fn g1_detects_overlapping_exclusive_leases() {
    let valid = [(0, "c1", try_acquire("a"), granted(1)), (10, "c2", try_acquire("b"), granted(2))];
    assert!(checked_violations(&history_of(&valid)).is_empty());

    let mut early = valid;
    early[1].0 = 9;
    assert_eq!(checked_violations(&history_of(&early)), [Guarantee::G1]);
}

#[test]
fn g1_detects_permits_above_the_limit() {
    let permit = |lease: &str| {
        let mode = Mode::Shared { limit: Some(2) };
        Call::TryAcquire(LeaseRequest { mode, ..LeaseRequest::exclusive(lease, "k", 10) })
    };

    let mut rows = vec![(0, "c1", permit("a"), granted(1)), (0, "c2", permit("b"), granted(2))];
    assert!(checked_violations(&history_of(&rows)).is_empty());

    rows.push((1, "c3", permit("c"), granted(3)));
    assert_eq!(checked_violations(&history_of(&rows)), [Guarantee::G1]);
}

#[test]
fn g2_detects_a_repeated_or_decreasing_token() {
    for (token, is_valid) in [(6, true), (5, false), (4, false)] {
        let rows =
            [(0, "c1", try_acquire("a"), granted(5)), (10, "c2", try_acquire("b"), granted(token))];
        let violations = checked_violations(&history_of(&rows));
        assert_eq!(violations.is_empty(), is_valid);
        assert!(violations.iter().all(|guarantee| *guarantee == Guarantee::G2));
    }
}

#[test]
fn g3_detects_a_lease_lost_before_expiry() {
    for (at, is_valid) in [(10, true), (9, false)] {
        let rows =
            [(0, "c1", try_acquire("a"), granted(1)), (at, "c1", extend("a"), Outcome::Lost)];
        assert_eq!(checked_violations(&history_of(&rows)).is_empty(), is_valid);

        let empty = Outcome::State { leases: Vec::new(), waiters: None };
        let inspect = Call::Inspect { key: "k".into() };
        let rows = [(0, "c1", try_acquire("a"), granted(1)), (at, "c2", inspect, empty)];
        assert_eq!(
            checked_violations(&history_of(&rows)).first(),
            (!is_valid).then_some(&Guarantee::G3)
        );
    }
}

#[test]
fn g4_detects_extend_or_release_without_a_lease() {
    for (at, is_valid) in [(9, true), (10, false)] {
        let rows =
            [(0, "c1", try_acquire("a"), granted(1)), (at, "c1", extend("a"), Outcome::Extended)];
        assert_eq!(
            checked_violations(&history_of(&rows)).first(),
            (!is_valid).then_some(&Guarantee::G4)
        );
    }

    let foreign =
        [(0, "c1", try_acquire("a"), granted(1)), (1, "c2", release("b"), Outcome::Released)];
    assert_eq!(checked_violations(&history_of(&foreign)), [Guarantee::G4]);
}

#[test]
fn g5_detects_a_key_held_after_expiry_or_release() {
    let held = || Outcome::Held { reason: ContentionReason::Lease };
    for (at, is_valid) in [(9, true), (10, false)] {
        let rows = [(0, "c1", try_acquire("a"), granted(1)), (at, "c2", try_acquire("b"), held())];
        assert_eq!(
            checked_violations(&history_of(&rows)).first(),
            (!is_valid).then_some(&Guarantee::G5)
        );
    }

    let view = crate::history::LeaseView { token: 1, mode: None, remaining_ns: None };
    let state = Outcome::State { leases: vec![view], waiters: None };
    let inspect = Call::Inspect { key: "k".into() };
    let rows = [
        (0, "c1", try_acquire("a"), granted(1)),
        (1, "c1", release("a"), Outcome::Released),
        (2, "c2", inspect, state),
    ];
    assert_eq!(checked_violations(&history_of(&rows)), [Guarantee::G5]);
}

/// c1 holds the key from 0 to 5, while c2 and then c3 join the queue. The waiters are granted the
/// key at the times in `woken`, starting with `first`.
fn queue_history(first: &str, woken: [u64; 2]) -> History {
    let wait = |lease: &str| Call::Acquire {
        request: LeaseRequest::exclusive(lease, "k", 10),
        deadline_ns: 100,
    };

    let mut builder = HistoryBuilder::new();
    let holder = builder.invoke(0, "c1", try_acquire("a")).unwrap();
    builder.returned(0, holder, granted(1)).unwrap();

    let mut waiters = Vec::new();
    for (client, lease) in [("c2", "b"), ("c3", "c")] {
        let op = builder.invoke(1, client, wait(lease)).unwrap();
        builder.enqueued(1, op).unwrap();
        waiters.push(op);
    }

    let release_a = builder.invoke(5, "c1", release("a")).unwrap();
    builder.returned(5, release_a, Outcome::Released).unwrap();

    let order = if first == "c2" { [0, 1] } else { [1, 0] };
    for (token, (waiter, at)) in (2..).zip(order.into_iter().zip(woken)) {
        builder.returned(at, waiters[waiter], granted(token)).unwrap();
        let release = builder.invoke(at, "c", release(["b", "c"][waiter])).unwrap();
        builder.returned(at, release, Outcome::Released).unwrap();
    }
    builder.finish()
}

#[test]
fn g6_detects_grants_out_of_fifo_order() {
    assert!(checked_violations(&queue_history("c2", [5, 6])).is_empty());
    assert_eq!(checked_violations(&queue_history("c3", [5, 6])), [Guarantee::G6]);
}

/// c2 waits from 1 until its timeout at 100. c3 waits from 2, but gets the key when c1's lease
/// expires at 10.
#[test]
fn g6_detects_a_skipped_waiter_that_times_out() {
    let history = |enqueued: bool, ttl_ns| {
        let wait = |lease: &str| Call::Acquire {
            request: LeaseRequest::exclusive(lease, "k", ttl_ns),
            deadline_ns: 100,
        };

        let mut builder = HistoryBuilder::new();
        let holder = builder.invoke(0, "c1", try_acquire("a")).unwrap();
        builder.returned(0, holder, granted(1)).unwrap();

        let first = builder.invoke(1, "c2", wait("b")).unwrap();
        if enqueued {
            builder.enqueued(1, first).unwrap();
        }

        let second = builder.invoke(2, "c3", wait("c")).unwrap();
        builder.returned(10, second, Outcome::Granted { token: 2, ttl_ns: 1_000 }).unwrap();
        builder.returned(100, first, Outcome::TimedOut).unwrap();
        builder.finish()
    };
    let violations_in = |history: &History| {
        let violations = broken(history, &Options::default(), Bounds::default());
        violations.iter().map(|violation| violation.guarantee).collect::<Vec<_>>()
    };

    assert_eq!(violations_in(&history(true, 1_000)), [Guarantee::G6]);
    assert!(violations_in(&history(false, 1_000)).is_empty());
    assert!(violations_in(&history(true, 5)).is_empty(), "c2's grant may have expired");
}

/// A quarantine applies to all keys, so a response for any key can reveal it.
#[test]
fn g7_allows_a_timeout_during_quarantine() {
    let history = |other_key_outcome, outcome| {
        let mut builder = HistoryBuilder::new();
        let other_key = Call::TryAcquire(LeaseRequest::exclusive("a", "other", 10));
        let op = builder.invoke(0, "c1", other_key).unwrap();
        builder.returned(0, op, other_key_outcome).unwrap();

        let request = LeaseRequest::exclusive("b", "k", 100);
        let op = builder.invoke(0, "c2", Call::Acquire { request, deadline_ns: 50 }).unwrap();
        builder.returned(50, op, outcome).unwrap();

        // Token 1 rules out an earlier grant whose response was lost.
        let next = builder.invoke(50, "c3", try_acquire("c")).unwrap();
        builder.returned(50, next, granted(1)).unwrap();
        builder.finish()
    };

    let quarantine = Outcome::Held { reason: ContentionReason::Quarantine };
    for (other_key_outcome, outcome, is_valid) in [
        (quarantine, Outcome::TimedOut, true),
        (granted(1), Outcome::Quarantined, true),
        (granted(1), Outcome::TimedOut, false),
    ] {
        let history = history(other_key_outcome, outcome);
        let bounds = Bounds { wake_within_ns: Some(3) };
        assert_eq!(broken(&history, &Options::default(), bounds).is_empty(), is_valid);
        assert_eq!(lock::check(&history, &Options::default()).verdict.is_ok(), is_valid);
    }
}

#[test]
fn g7_detects_a_late_wake_up() {
    assert!(checked_violations(&queue_history("c2", [8, 9])).is_empty());
    assert!(checked_violations(&queue_history("c2", [12, 13])).contains(&Guarantee::G7));
}

#[test]
fn g8_detects_a_rejected_acquire_that_took_effect() {
    let rows = |outcome| {
        [
            (0, "c1", try_acquire("a"), granted(1)),
            (1, "c2", try_acquire("b"), outcome),
            (11, "c2", extend("b"), Outcome::Extended),
        ]
    };

    let held = Outcome::Held { reason: ContentionReason::Lease };
    assert_eq!(checked_violations(&history_of(&rows(held))), [Guarantee::G8]);

    let no_effect = Outcome::Error { effect: crate::history::Effect::None, kind: None };
    assert_eq!(checked_violations(&history_of(&rows(no_effect))), [Guarantee::G8]);
}

#[test]
fn g8_detects_a_timeout_before_the_deadline() {
    for (at, is_valid) in [(9, false), (10, true)] {
        let mut builder = HistoryBuilder::new();
        let holder = builder.invoke(0, "c1", try_acquire("a")).unwrap();
        builder.returned(0, holder, granted(1)).unwrap();

        let request = LeaseRequest::exclusive("b", "k", 10);
        let call = Call::Acquire { request, deadline_ns: 10 };
        let wait = builder.invoke(0, "c2", call).unwrap();
        builder.returned(at, wait, Outcome::TimedOut).unwrap();

        let violations = broken(&builder.finish(), &Options::default(), Bounds::default());
        let expected: &[Guarantee] = if is_valid { &[] } else { &[Guarantee::G8] };
        assert_eq!(
            violations.iter().map(|violation| violation.guarantee).collect::<Vec<_>>(),
            expected
        );
    }
}

#[test]
fn linearizable_histories_violate_no_invariant() {
    let mut linearizable = 0;
    for seed in seeds(1_000) {
        let case = random_history(seed, 9);
        if lock::check(&case.history, &case.options).verdict.is_ok() {
            linearizable += 1;
            let mut violations = broken(&case.history, &case.options, Bounds::default());

            // The simulated service serves its waiters in any order.
            let timed_out = |op: &OpId| case.history.get(*op).is_some_and(facts::timed_out);
            violations.retain(|violation| {
                violation.guarantee != Guarantee::G6 || !violation.operations.iter().any(timed_out)
            });
            assert!(violations.is_empty(), "seed {seed}: {violations:?}");
        }
    }

    assert!(linearizable > 500, "{linearizable}");
}

#[test]
fn g5_allows_extending_a_lease_whose_grant_was_not_seen() {
    let mut builder = HistoryBuilder::new();
    let cancelled = builder.invoke(0, "c1", try_acquire("a")).unwrap();
    builder.settled(1, cancelled).unwrap();

    let held = Outcome::Held { reason: ContentionReason::Lease };
    for (at, client, call, outcome) in
        [(5, "c1", extend("a"), Outcome::Extended), (12, "c2", try_acquire("b"), held)]
    {
        let op = builder.invoke(at, client, call).unwrap();
        builder.returned(at, op, outcome).unwrap();
    }

    assert!(checked_violations(&builder.finish()).is_empty());
}

#[test]
fn g8_allows_releasing_an_acquire_that_is_in_flight() {
    let history = |release_at| {
        let mut builder = HistoryBuilder::new();
        let call = Call::Acquire { request: LeaseRequest::exclusive("a", "k", 10), deadline_ns: 9 };
        let wait = builder.invoke(0, "c1", call).unwrap();

        let no_effect = Outcome::Error { effect: crate::history::Effect::None, kind: None };
        if release_at > 5 {
            builder.returned(5, wait, no_effect.clone()).unwrap();
        }
        let op = builder.invoke(release_at, "c2", release("a")).unwrap();
        builder.returned(release_at, op, Outcome::Released).unwrap();
        if release_at <= 5 {
            builder.returned(5, wait, no_effect).unwrap();
        }
        builder.finish()
    };
    let violations_in = |history: &History| broken(history, &Options::default(), Bounds::default());

    assert!(violations_in(&history(3)).is_empty());
    assert_eq!(violations_in(&history(6))[0].guarantee, Guarantee::G8);
}
