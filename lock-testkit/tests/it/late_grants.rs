//! Tests the checker on grants that a waiter has not received yet. On a real server, such a grant
//! can expire, be revoked or be extended before `acquire` returns.

use leasehold_selftest::differential::{Case, Compared, compare, random_history};
use leasehold_testkit::history::{
    Call, ContentionReason, Effect, HistoryBuilder, LeaseRequest, LeaseView, OpId, Options,
    Outcome, Slack, Verdict, check,
};

const TTL: u64 = 100;
const SLACK: u64 = 2;

/// A history on one key, written event by event.
#[derive(Default)]
struct Timeline(HistoryBuilder);

impl Timeline {
    fn acquire(&mut self, at: u64, lease: &str) -> OpId {
        let request = LeaseRequest::exclusive(lease, "k", TTL);
        self.invoke(at, lease, Call::Acquire { request, deadline_ns: at + 10 * TTL })
    }

    fn invoke(&mut self, at: u64, client: &str, call: Call) -> OpId {
        self.0.invoke(at, client, call).unwrap()
    }

    fn returned(&mut self, at: u64, op: OpId, outcome: Outcome) {
        self.0.returned(at, op, outcome).unwrap();
    }

    fn granted(&mut self, at: u64, op: OpId, token: u64) {
        self.returned(at, op, Outcome::Granted { token, ttl_ns: TTL });
    }

    /// Records an `inspect` that returns one lease, or none.
    fn inspect(&mut self, at: u64, token: Option<u64>, remaining_ns: Option<u64>) {
        let op = self.invoke(at, "looker", Call::Inspect { key: "k".into() });
        let view = |token| LeaseView { token, mode: None, remaining_ns };
        let leases = token.map(view).into_iter().collect();
        self.returned(at, op, Outcome::State { leases, waiters: None });
    }

    fn revoke(&mut self, at: u64, leases: usize) {
        let op = self.invoke(at, "admin", Call::Revoke { key: "k".into() });
        self.returned(at, op, Outcome::Revoked { leases });
    }

    fn enqueued(&mut self, at: u64, op: OpId) {
        self.0.enqueued(at, op).unwrap();
    }

    /// Returns the verdicts with the slack of a real server, and with exact time.
    fn verdicts(self) -> (Verdict, Verdict) {
        let history = self.0.finish();
        let real = Slack { resolution_ns: SLACK, ..Slack::EXACT };
        let verdict = |slack| check(&history, &Options { slack, ..Options::default() }).verdict;
        (verdict(real), verdict(Slack::EXACT))
    }

    fn assert_allowed_only_with_slack(self) {
        let (real, exact) = self.verdicts();
        assert!(real.is_ok(), "{real:?}");
        assert!(exact.is_violation());
    }

    fn assert_violation(self) {
        let (real, exact) = self.verdicts();
        assert!(real.is_violation() && exact.is_violation(), "{real:?}, {exact:?}");
    }
}

#[test]
fn undelivered_grant_may_expire_before_the_next() {
    let mut timeline = Timeline::default();
    let waiter = timeline.acquire(0, "w");
    timeline.inspect(10, Some(1), None);
    timeline.granted(2 * TTL, waiter, 2);

    timeline.assert_allowed_only_with_slack();
}

#[test]
fn any_number_of_undelivered_grants_may_be_revoked() {
    let mut timeline = Timeline::default();
    let waiter = timeline.acquire(0, "w");
    for token in 1..=4 {
        timeline.inspect(10 * token, Some(token), None);
        timeline.revoke(10 * token + 1, 1);
    }
    timeline.granted(50, waiter, 5);

    timeline.assert_allowed_only_with_slack();
}

#[test]
fn undelivered_grant_must_end_before_the_next() {
    let mut timeline = Timeline::default();
    let waiter = timeline.acquire(0, "w");
    timeline.inspect(10, Some(1), None);
    timeline.granted(TTL / 2, waiter, 2);

    timeline.assert_violation();
}

#[test]
fn tokens_must_increase_across_undelivered_grants() {
    let mut timeline = Timeline::default();
    let waiter = timeline.acquire(0, "w");
    timeline.inspect(10, Some(3), None);
    timeline.revoke(20, 1);
    timeline.granted(50, waiter, 2);

    timeline.assert_violation();
}

#[test]
fn undelivered_grant_excludes_other_clients() {
    let mut timeline = Timeline::default();
    let waiter = timeline.acquire(0, "w");
    timeline.inspect(10, Some(1), None);

    let other = Call::TryAcquire(LeaseRequest::exclusive("o", "k", TTL));
    let other = timeline.invoke(20, "o", other);
    timeline.granted(21, other, 2);
    timeline.granted(300, waiter, 3);

    timeline.assert_violation();
}

#[test]
fn timed_out_wait_may_have_lost_several_grants() {
    let mut timeline = Timeline::default();
    let waiter = timeline.acquire(0, "w");
    timeline.inspect(10, Some(1), None);
    timeline.revoke(20, 1);
    timeline.inspect(30, Some(2), None);
    timeline.inspect(31, Some(2), None);
    timeline.revoke(40, 1);
    timeline.returned(300, waiter, Outcome::TimedOut);

    timeline.assert_allowed_only_with_slack();
}

#[test]
fn lease_may_be_extended_until_acquire_returns() {
    let mut timeline = Timeline::default();
    let waiter = timeline.acquire(0, "w");
    timeline.inspect(10, Some(1), Some(TTL - 5));
    timeline.inspect(60, Some(1), Some(TTL - 5));
    timeline.granted(60, waiter, 1);
    timeline.inspect(60 + TTL, None, None);

    timeline.assert_allowed_only_with_slack();
}

#[test]
fn lease_is_not_extended_after_acquire_returns() {
    let mut timeline = Timeline::default();
    let waiter = timeline.acquire(0, "w");
    timeline.granted(10, waiter, 1);
    timeline.inspect(10 + TTL + SLACK, Some(1), None);

    timeline.assert_violation();
}

#[test]
fn queue_entry_may_expire_at_deadline_before_acquire_returns() {
    let empty_queue_at = |at| {
        let mut timeline = Timeline::default();
        let holder = Call::TryAcquire(LeaseRequest::exclusive("h", "k", TTL));
        let holder = timeline.invoke(0, "h", holder);
        timeline.granted(0, holder, 1);

        let request = LeaseRequest::exclusive("w", "k", TTL);
        let waiter = timeline.invoke(0, "w", Call::Acquire { request, deadline_ns: TTL / 2 });
        timeline.enqueued(1, waiter);

        let inspect = timeline.invoke(at, "looker", Call::Inspect { key: "k".into() });
        let leases = vec![LeaseView { token: 1, mode: None, remaining_ns: None }];
        timeline.returned(at, inspect, Outcome::State { leases, waiters: Some(0) });
        timeline.granted(2 * TTL, waiter, 2);
        timeline
    };

    empty_queue_at(TTL / 2 + 1).assert_allowed_only_with_slack();
    empty_queue_at(TTL / 2 - 1).assert_violation();
}

#[test]
fn waiter_that_loses_a_grant_loses_its_queue_position() {
    let barging = |seen: bool| {
        let mut timeline = Timeline::default();
        let holder = Call::TryAcquire(LeaseRequest::exclusive("h", "k", TTL));
        let holder = timeline.invoke(0, "h", holder);
        timeline.granted(0, holder, 1);

        let first = timeline.acquire(1, "first");
        timeline.enqueued(2, first);
        let second = timeline.acquire(3, "second");
        timeline.enqueued(4, second);

        timeline.revoke(10, 1);
        if seen {
            timeline.inspect(20, Some(2), None);
            timeline.revoke(30, 1);
        }

        timeline.granted(40, second, 3);
        timeline.revoke(50, 1);
        timeline.granted(60, first, 4);
        timeline.verdicts().0
    };

    assert!(barging(true).is_ok());
    assert!(barging(false).is_violation(), "nothing was granted that could be lost");
}

/// Without such grants, the differential tests would not cover these rules.
#[test]
fn random_histories_of_servers_have_late_grants() {
    let has_late_grant = |seed: &u64| {
        let case = random_history(*seed, 7);
        // Keep the slack, but turn each granted `acquire` into a `try_acquire`.
        let without_waits = case.history.map(|op| {
            if let (Call::Acquire { request, .. }, Some(Outcome::Granted { .. })) =
                (&op.call, op.returned.as_ref().map(|(_, outcome)| outcome))
            {
                op.call = Call::TryAcquire(request.clone());
            }
        });

        let allowed = |history| check(history, &case.options).verdict.is_ok();
        !case.options.slack.is_exact() && allowed(&case.history) && !allowed(&without_waits)
    };

    let found = (0..4_000).filter(has_late_grant).count();
    assert!(found >= 10, "{found}");
}

#[test]
fn undelivered_grant_may_expire_before_acquire_fails() {
    let mut history = HistoryBuilder::new();
    let request = LeaseRequest::exclusive("c2.1", "k", 3);
    let wait = Call::Acquire { request, deadline_ns: 5 };
    let rejected = Call::TryAcquire(LeaseRequest::exclusive("c1.1", "k", 4));

    let wait = history.invoke(1, "c2", wait).unwrap();
    let rejected = history.invoke(1, "c1", rejected).unwrap();
    history.returned(5, wait, Outcome::Error { effect: Effect::None, kind: None }).unwrap();
    history.returned(5, rejected, Outcome::Held { reason: ContentionReason::Lease }).unwrap();

    let slack = Slack { jitter_ns: 1, ..Slack::EXACT };
    let options = Options { slack, ..Options::default() };
    let case = Case { history: history.finish(), options, corrupted: true };
    let allowed = Some(true);
    assert_eq!(compare(&case, true), Compared { brute: allowed, lock: allowed, linear: allowed });
}
