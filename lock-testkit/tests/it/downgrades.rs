//! Tests how the checkers treat `downgrade` in a history.

use leasehold_testkit::{
    __internal::broken,
    history::{
        Call, ContentionReason, History, HistoryBuilder, LeaseRequest, LeaseView, Mode, Options,
        Outcome, Verdict, check,
    },
    suite::Bounds,
};

const READ: Mode = Mode::Shared { limit: None };

fn acquire(lease: &str, mode: Mode) -> Call {
    Call::TryAcquire(LeaseRequest { mode, ..LeaseRequest::exclusive(lease, "k", 100) })
}

fn downgrade(lease: &str) -> Call {
    Call::Downgrade { lease: lease.into(), key: "k".into() }
}

const fn granted(token: u64) -> Outcome {
    Outcome::Granted { token, ttl_ns: 100 }
}

/// Builds a history of sequential, instantaneous calls. `None` is an unknown outcome, which is
/// settled 1 ns later.
fn history(calls: &[(u64, Call, Option<Outcome>)]) -> History {
    let mut builder = HistoryBuilder::new();
    for (at, call, outcome) in calls {
        let op = builder.invoke(*at, "c", call.clone()).unwrap();
        let response = outcome.clone().unwrap_or_else(Outcome::unknown);
        builder.returned(*at, op, response).unwrap();
        if outcome.is_none() {
            builder.settled(*at + 1, op).unwrap();
        }
    }
    builder.finish()
}

/// Returns the model's verdict, and asserts that the invariants accept whatever the model allows.
fn is_allowed(calls: &[(u64, Call, Option<Outcome>)]) -> bool {
    let history = history(calls);
    let allowed = check(&history, &Options::default()).verdict == Verdict::Ok;

    let violations = broken(&history, &Options::default(), Bounds::default());
    assert!(
        !allowed || violations.is_empty(),
        "the invariants reject what the model allows: {violations:?}"
    );
    allowed
}

#[test]
fn downgraded_lease_admits_readers_but_not_writers() {
    let held = Outcome::Held { reason: ContentionReason::Lease };
    let prefix = [
        (1, acquire("a", Mode::Exclusive), Some(granted(1))),
        (2, acquire("b", READ), Some(held.clone())),
        (3, downgrade("a"), Some(Outcome::Downgraded)),
    ];
    let allows_next = |call: Call, outcome: Outcome| {
        let mut calls = prefix.to_vec();
        calls.push((4, call, Some(outcome)));
        is_allowed(&calls)
    };

    assert!(allows_next(acquire("b", READ), granted(2)));
    assert!(!allows_next(acquire("b", READ), held.clone()));
    assert!(allows_next(acquire("b", Mode::Exclusive), held));
    assert!(!allows_next(acquire("b", Mode::Exclusive), granted(2)));

    assert!(allows_next(downgrade("a"), Outcome::Downgraded));
    assert!(!allows_next(downgrade("a"), Outcome::Lost));

    // A retry with the same lease id must use the new mode.
    assert!(allows_next(acquire("a", READ), granted(1)));
    assert!(!allows_next(acquire("a", Mode::Exclusive), granted(1)));

    let state = |mode, remaining_ns| {
        let view = LeaseView { token: 1, mode: Some(mode), remaining_ns: Some(remaining_ns) };
        Outcome::State { leases: vec![view], waiters: None }
    };
    let inspect = || Call::Inspect { key: "k".into() };
    assert!(allows_next(inspect(), state(READ, 97)));
    assert!(!allows_next(inspect(), state(Mode::Exclusive, 97)));
    assert!(!allows_next(inspect(), state(READ, 100)), "a downgrade must not change the expiry");
}

#[test]
fn downgrade_needs_a_live_write_or_read_lease() {
    let downgraded = Some(Outcome::Downgraded);
    let lost = Some(Outcome::Lost);
    let first = |mode| (1, acquire("a", mode), Some(granted(1)));
    let write = || first(Mode::Exclusive);

    assert!(is_allowed(&[write(), (100, downgrade("a"), downgraded.clone())]));
    assert!(
        !is_allowed(&[write(), (101, downgrade("a"), downgraded.clone())]),
        "the lease has expired"
    );
    assert!(is_allowed(&[write(), (101, downgrade("a"), lost.clone())]));

    assert!(!is_allowed(&[write(), (2, downgrade("b"), downgraded.clone())]));
    assert!(is_allowed(&[write(), (2, downgrade("b"), lost.clone())]));
    assert!(is_allowed(&[first(READ), (2, downgrade("a"), downgraded.clone())]));

    let permits = first(Mode::Shared { limit: Some(3) });
    assert!(!is_allowed(&[permits.clone(), (2, downgrade("a"), downgraded)]));
    assert!(!is_allowed(&[permits, (2, downgrade("a"), lost)]));
}

#[test]
fn downgrade_with_unknown_outcome_may_apply_until_settled() {
    let write = (1, acquire("a", Mode::Exclusive), Some(granted(1)));
    let read = |at| (at, acquire("b", READ), Some(granted(2)));
    let held =
        |at| (at, acquire("b", READ), Some(Outcome::Held { reason: ContentionReason::Lease }));
    let unknown = (2, downgrade("a"), None);

    assert!(is_allowed(&[write.clone(), unknown.clone(), read(5)]));
    assert!(is_allowed(&[write.clone(), unknown.clone(), held(5)]));
    assert!(
        !is_allowed(&[write.clone(), unknown, held(5), read(6)]),
        "applied after it was settled"
    );
    assert!(!is_allowed(&[write, read(5)]));
}

#[test]
fn history_with_downgrade_round_trips() {
    let history = history(&[
        (1, acquire("a", Mode::Exclusive), Some(granted(1))),
        (2, downgrade("a"), Some(Outcome::Downgraded)),
    ]);

    let mut text = Vec::new();
    history.write_to(&mut text).unwrap();
    assert!(String::from_utf8_lossy(&text).contains(r#""invoke":{"downgrade":{"lease":"a","#));
    assert_eq!(History::read_from(text.as_slice()).unwrap(), history);
}
