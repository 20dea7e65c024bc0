//! Tests that every checker applies `min_hold` only once the client knows of its grant, with and
//! without clock slack.

use leasehold_selftest::differential::{Case, Compared, compare};
use leasehold_testkit::{
    __internal::broken,
    history::{
        Call, ContentionReason, History, HistoryBuilder, LeaseRequest, LeaseView, OpId, Options,
        Outcome, Slack,
    },
    suite::{Bounds, Guarantee},
};

const TTL: u64 = 9;
const MIN_HOLD: u64 = 7;

fn request(lease: &str) -> LeaseRequest {
    LeaseRequest { min_hold_ns: MIN_HOLD, ..LeaseRequest::exclusive(lease, "k", TTL) }
}

const fn granted(token: u64) -> Outcome {
    Outcome::Granted { token, ttl_ns: TTL }
}

/// A history on one key, written event by event.
#[derive(Default)]
struct Timeline(HistoryBuilder);

impl Timeline {
    fn acquire(&mut self, at: u64) -> OpId {
        let call = Call::Acquire { request: request("w"), deadline_ns: at + 3 };
        self.0.invoke(at, "w", call).unwrap()
    }

    /// Records a call that returns immediately.
    fn record(&mut self, at: u64, client: &str, call: Call, outcome: Outcome) {
        let op = self.0.invoke(at, client, call).unwrap();
        self.0.returned(at, op, outcome).unwrap();
    }

    /// Records an `inspect` that shows the waiter's undelivered grant.
    fn inspect_shows_lease(&mut self, at: u64) {
        let view = LeaseView { token: 1, mode: None, remaining_ns: None };
        let state = Outcome::State { leases: vec![view], waiters: None };
        self.record(at, "looker", Call::Inspect { key: "k".into() }, state);
    }

    fn timed_out(&mut self, at: u64, op: OpId) {
        self.0.returned(at, op, Outcome::TimedOut).unwrap();
    }

    fn released(&mut self, at: u64) {
        let call = Call::Release { lease: "w".into(), key: "k".into() };
        self.record(at, "w", call, Outcome::Released);
    }

    fn other_try_acquire(&mut self, at: u64, outcome: Outcome) {
        self.record(at, "o", Call::TryAcquire(request("o")), outcome);
    }
}

/// Returns the verdict, and asserts that clock slack does not change it.
fn is_allowed(timeline: Timeline) -> bool {
    let history = timeline.0.finish();
    let allowed = agreed_verdict(&history, Slack::EXACT);
    assert_eq!(agreed_verdict(&history, Slack { jitter_ns: 1, ..Slack::EXACT }), allowed);
    allowed
}

/// Asserts that all checkers agree, and that the invariants accept whatever the checkers allow.
fn agreed_verdict(history: &History, slack: Slack) -> bool {
    let options = Options { slack, ..Options::default() };
    let case = Case { history: history.clone(), options, corrupted: true };

    let compared = compare(&case, true);
    let allowed = compared.brute == Some(true);
    let expected = Some(allowed);
    assert_eq!(compared, Compared { brute: expected, lock: expected, linear: expected });

    let violations = broken(history, &options, Bounds::default());
    assert!(!allowed || violations.is_empty(), "{violations:?}");
    allowed
}

#[test]
fn undelivered_grant_ends_at_timeout_without_min_hold() {
    let mut timeline = Timeline::default();
    let wait = timeline.acquire(0);
    timeline.inspect_shows_lease(1);
    timeline.timed_out(3, wait);

    timeline.other_try_acquire(4, granted(2));
    assert!(is_allowed(timeline));
}

#[test]
fn grant_of_cancelled_wait_may_end_without_min_hold() {
    let mut timeline = Timeline::default();
    let wait = timeline.acquire(0);
    timeline.inspect_shows_lease(1);
    timeline.0.returned(2, wait, Outcome::unknown()).unwrap();

    timeline.other_try_acquire(4, granted(2));
    assert!(is_allowed(timeline));
}

#[test]
fn undelivered_grant_must_not_block_key_after_timeout() {
    let mut timeline = Timeline::default();
    let wait = timeline.acquire(0);
    timeline.inspect_shows_lease(1);
    timeline.timed_out(3, wait);

    timeline.other_try_acquire(5, Outcome::Held { reason: ContentionReason::Lease });
    assert!(!is_allowed(timeline));
}

#[test]
fn delivered_grant_keeps_min_hold() {
    let build = |at, outcome| {
        let mut timeline = Timeline::default();
        let wait = timeline.acquire(0);
        timeline.0.returned(1, wait, granted(1)).unwrap();
        timeline.released(2);
        timeline.other_try_acquire(at, outcome);
        timeline
    };

    assert!(!is_allowed(build(4, granted(2))));
    assert!(is_allowed(build(4, Outcome::Held { reason: ContentionReason::Lease })));
    assert!(is_allowed(build(9, granted(2))));

    let violations =
        broken(&build(4, granted(2)).0.finish(), &Options::default(), Bounds::default());
    let guarantees: Vec<_> = violations.iter().map(|broken| broken.guarantee).collect();
    assert_eq!(guarantees, [Guarantee::G1]);
}

#[test]
fn release_before_acquire_returns_keeps_min_hold() {
    let build = |outcome| {
        let mut timeline = Timeline::default();
        let wait = timeline.acquire(0);
        timeline.released(1);
        timeline.timed_out(3, wait);
        timeline.other_try_acquire(4, outcome);
        timeline
    };

    assert!(is_allowed(build(Outcome::Held { reason: ContentionReason::Lease })));
    assert!(!is_allowed(build(granted(2))));
}

#[test]
fn grant_of_cancelled_call_may_be_released_without_min_hold() {
    let build = |waits, inspected, outcome| {
        let mut timeline = Timeline::default();
        let call = if waits {
            Call::Acquire { request: request("w"), deadline_ns: 3 }
        } else {
            Call::TryAcquire(request("w"))
        };
        let op = timeline.0.invoke(0, "w", call).unwrap();
        timeline.0.returned(1, op, Outcome::unknown()).unwrap();
        if inspected {
            timeline.inspect_shows_lease(1);
        }

        timeline.released(2);
        timeline.other_try_acquire(4, outcome);
        timeline
    };

    for (waits, inspected) in [(false, false), (false, true), (true, false), (true, true)] {
        assert!(is_allowed(build(waits, inspected, granted(2))), "{waits} {inspected}");
        let held = Outcome::Held { reason: ContentionReason::Lease };
        assert!(is_allowed(build(waits, inspected, held)), "{waits} {inspected}");
    }
}

/// Returns a timeline with an attempt whose minimum hold lasts for three TTLs.
fn with_long_hold(outcome: Outcome) -> (Timeline, Call) {
    let call = Call::TryAcquire(LeaseRequest { min_hold_ns: 3 * TTL, ..request("w") });
    let mut timeline = Timeline::default();
    let is_unknown = outcome == Outcome::unknown();
    let op = timeline.0.invoke(0, "w", call.clone()).unwrap();
    timeline.0.returned(0, op, outcome).unwrap();
    if is_unknown {
        timeline.0.settled(0, op).unwrap();
    }
    (timeline, call)
}

#[test]
fn expired_lease_keeps_min_hold_only_if_delivered() {
    let held = || Outcome::Held { reason: ContentionReason::Lease };
    let allows = |first, outcomes: &[(u64, Outcome)]| {
        let (mut timeline, _) = with_long_hold(first);
        for (at, outcome) in outcomes {
            timeline.other_try_acquire(*at, outcome.clone());
        }
        is_allowed(timeline)
    };

    assert!(allows(granted(1), &[(15, held()), (30, granted(2))]));
    assert!(!allows(granted(1), &[(15, granted(2))]));
    assert!(!allows(granted(1), &[(30, held())]));

    assert!(allows(Outcome::unknown(), &[(15, held()), (18, granted(2))]));
    assert!(!allows(Outcome::unknown(), &[(30, held())]));
}

#[test]
fn retry_gets_expired_lease_back_unless_it_was_released() {
    let allows = |is_released, token| {
        let (mut timeline, retry) = with_long_hold(granted(1));
        let extend = Call::Extend { lease: "w".into(), key: "k".into(), ttl_ns: TTL };
        timeline.record(12, "w", extend, Outcome::Lost);
        if is_released {
            let release = Call::Release { lease: "w".into(), key: "k".into() };
            timeline.record(13, "w", release, Outcome::NotHeld);
        }
        timeline.record(15, "w", retry, granted(token));
        is_allowed(timeline)
    };

    assert!(allows(false, 1));
    assert!(!allows(false, 2));
    assert!(!allows(true, 1));
}

#[test]
fn grant_delivered_by_retry_keeps_min_hold() {
    let mut timeline = Timeline::default();
    let first_try = timeline.0.invoke(0, "w", Call::TryAcquire(request("w"))).unwrap();
    timeline.0.returned(0, first_try, Outcome::unknown()).unwrap();
    timeline.0.settled(0, first_try).unwrap();

    timeline.record(1, "w", Call::TryAcquire(request("w")), granted(1));
    timeline.released(2);

    timeline.other_try_acquire(4, granted(2));
    assert!(!is_allowed(timeline));
}
