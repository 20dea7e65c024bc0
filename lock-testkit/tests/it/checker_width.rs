//! Tests the lock checker and its reports on histories with many simultaneous leases.

use leasehold_testkit::__internal::{Bounds, broken};
use leasehold_testkit::history::{
    Call, Checked, History, HistoryBuilder, LeaseRequest, LimitReached, Limits, Mode, Options,
    Outcome, Replay, Report, Slack, Verdict, check, html,
};

const TTL_NS: u64 = 30_000_000_000;
const CALL_NS: u64 = 100_000;

/// Exact time, and the slack of a real server.
const SLACKS: [Slack; 2] =
    [Slack::EXACT, Slack { rate_ppm: 1_000, jitter_ns: 200_000, resolution_ns: 1_000_000 }];

const READERS: u64 = 3_000;
const KEYS: u64 = 640;

/// Records calls that take some time, and don't overlap.
#[derive(Clone, Default)]
struct Calls {
    builder: HistoryBuilder,
    now_ns: u64,
    last_token: u64,
}

impl Calls {
    fn call(&mut self, call: Call, outcome: Outcome) {
        let op = self.builder.invoke(self.now_ns, "c1", call).unwrap();
        self.builder.returned(self.now_ns + CALL_NS, op, outcome).unwrap();
        self.now_ns += 2 * CALL_NS;
    }

    fn grant(&mut self, call: Call) {
        self.last_token += 1;
        self.call(call, Outcome::Granted { token: self.last_token, ttl_ns: TTL_NS });
    }

    fn release(&mut self, lease: &str, key: &str) {
        self.call(Call::Release { lease: lease.into(), key: key.into() }, Outcome::Released);
    }

    fn extend(&mut self, lease: &str, key: &str) {
        let call = Call::Extend { lease: lease.into(), key: key.into(), ttl_ns: TTL_NS };
        self.call(call, Outcome::Extended);
    }

    /// Ends the history with the grant of an exclusive lease on `k0`, `after_ns` from now.
    fn with_writer(&self, after_ns: u64) -> History {
        let mut calls = self.clone();
        calls.now_ns += after_ns;
        calls.grant(Call::TryAcquire(LeaseRequest::exclusive("writer", "k0", TTL_NS)));
        calls.builder.finish()
    }
}

fn shared(number: u64, limit: Option<u32>) -> LeaseRequest {
    let request = LeaseRequest::exclusive(format!("r{number}"), "k0", TTL_NS);
    LeaseRequest { mode: Mode::Shared { limit }, ..request }
}

fn holders(count: u64, limit: Option<u32>) -> Calls {
    let mut calls = Calls::default();
    (0..count).for_each(|number| calls.grant(Call::TryAcquire(shared(number, limit))));
    calls
}

fn set_request(lease: &str, keys: u64) -> LeaseRequest {
    let keys = (0..keys).map(|number| format!("k{number}").into()).collect();
    LeaseRequest { keys, ..LeaseRequest::exclusive(lease, "k0", TTL_NS) }
}

fn set_of(keys: u64) -> Calls {
    let mut calls = Calls::default();
    calls.grant(Call::TryAcquire(set_request("set", keys)));
    calls
}

fn with_slack(slack: Slack) -> Options {
    Options { slack, ..Options::default() }
}

#[track_caller]
fn assert_allowed(history: &History) {
    for slack in SLACKS {
        let Checked { verdict, explored, .. } = check(history, &with_slack(slack));
        assert_eq!(verdict, Verdict::Ok, "{slack:?}");
        assert!(explored < 1_500_000, "{explored} with {slack:?}");
    }
}

/// Also asserts that the report and its page show exactly this many operations.
#[track_caller]
fn assert_violation(history: &History, sentence: &str, operations: usize) {
    for options in SLACKS.map(with_slack) {
        let checked = check(history, &options);
        assert_eq!(checked.verdict.word(), "violation", "{options:?}");

        let report = Report::new(history, &options, &checked, Replay::default());
        assert_eq!(report.core.as_ref().unwrap().operations.len(), operations);
        assert!(report.to_string().contains(sentence));
        assert!(html(history, &report, &[]).contains(sentence));
    }
}

#[test]
fn many_readers_may_renew_and_release() {
    let mut calls = holders(READERS, None);
    (0..READERS).step_by(10).for_each(|number| calls.extend(&format!("r{number}"), "k0"));
    (0..READERS).for_each(|number| calls.release(&format!("r{number}"), "k0"));

    assert_allowed(&calls.with_writer(0));
}

#[test]
fn many_readers_block_a_writer_until_they_expire() {
    let calls = holders(READERS, None);

    assert_allowed(&calls.with_writer(2 * TTL_NS));
    assert_violation(&calls.with_writer(0), "G1 mutual exclusion", 2);
}

/// With slack, hundreds of the first readers may or may not have expired at each later call.
#[test]
fn many_readers_may_arrive_while_others_expire() {
    let mut calls = holders(READERS / 2, None);
    calls.now_ns = TTL_NS;
    (READERS / 2..READERS).for_each(|number| calls.grant(Call::TryAcquire(shared(number, None))));

    assert_allowed(&calls.with_writer(2 * TTL_NS));
}

/// With slack, the checker must also rule out that any of them lost a grant and queued again.
#[test]
fn many_readers_that_waited_block_a_writer() {
    let mut calls = Calls::default();
    for number in 0..READERS {
        calls.grant(Call::Acquire { request: shared(number, None), deadline_ns: TTL_NS });
    }

    assert_violation(&calls.with_writer(0), "G1 mutual exclusion", 2);
}

/// Their expiries all depend on each other, and the search must still merge their timings.
#[test]
fn readers_may_overlap_in_their_calls() {
    let mut calls = Calls { now_ns: CALL_NS, last_token: 24, ..Calls::default() };
    let invoke =
        |number| calls.builder.invoke(number, "c1", Call::TryAcquire(shared(number, None)));
    let readers: Vec<_> = (0..24).map(invoke).collect();
    for (token, reader) in (1..).zip(readers) {
        let granted = Outcome::Granted { token, ttl_ns: TTL_NS };
        calls.builder.returned(100 + token, reader.unwrap(), granted).unwrap();
    }

    assert_allowed(&calls.with_writer(2 * TTL_NS));
}

#[test]
fn many_keys_may_be_renewed_and_released() {
    let mut calls = set_of(KEYS);
    (0..KEYS).for_each(|number| calls.extend("set", &format!("k{number}")));
    (0..KEYS).for_each(|number| calls.release("set", &format!("k{number}")));

    assert_allowed(&calls.with_writer(0));
}

#[test]
fn many_keys_block_a_writer_until_they_expire() {
    let mut calls = set_of(KEYS);
    assert_allowed(&calls.with_writer(TTL_NS));
    assert_violation(&calls.with_writer(0), "G1 mutual exclusion", 2);

    calls.now_ns += 2 * TTL_NS;
    calls.grant(Call::TryAcquire(set_request("next", KEYS)));
    assert_allowed(&calls.builder.finish());
}

#[test]
fn report_shows_one_permit_too_many() {
    for limit in [30, 100, 300] {
        let history = holders(limit + 1, u32::try_from(limit).ok()).builder.finish();
        assert_violation(&history, "G1 permit limit", usize::try_from(limit + 1).unwrap());
    }
}

#[test]
fn report_draws_only_the_end_of_a_large_core() {
    let history = holders(450, Some(449)).builder.finish();
    let options = Options::default();
    let report = Report::new(&history, &options, &check(&history, &options), Replay::default());

    assert!(report.to_string().contains("the first 50 are not drawn"));
}

#[test]
fn invariants_report_the_first_violations_of_a_limit() {
    let history = holders(READERS, Some(1)).builder.finish();

    assert_eq!(broken(&history, &Options::default(), Bounds::default()).len(), 100);
}

#[test]
fn limits_count_the_size_of_configurations() {
    let history = holders(600, None).builder.finish();
    let verdict = |limits| check(&history, &Options { limits, ..Options::default() }).verdict;

    let slow = verdict(Limits { explored: 2_000, ..Limits::default() });
    assert!(matches!(slow, Verdict::Unknown(LimitReached::Explored(_))), "{slow:?}");

    let large = verdict(Limits { alive: 20, ..Limits::default() });
    assert!(matches!(large, Verdict::Unknown(LimitReached::Alive(_))), "{large:?}");
}

/// Each of these makes a single step of the search exponential or quadratic.
#[test]
fn limits_end_a_step_that_multiplies() {
    let mut retried = set_of(KEYS);
    let shorter = LeaseRequest { ttl_ns: TTL_NS - 30_000_000, ..set_request("set", KEYS) };
    let granted = Outcome::Granted { token: 1, ttl_ns: shorter.ttl_ns };
    retried.call(Call::TryAcquire(shorter), granted);

    let histories = [
        retried.builder.finish(),
        holders(300, None).with_writer(TTL_NS - 30_000_000),
        set_of(20_000).builder.finish(),
    ];
    let limits = Limits { explored: 50_000, ..Limits::default() };
    for history in histories {
        let checked = check(&history, &Options { limits, ..with_slack(SLACKS[1]) });
        assert_eq!(checked.verdict.word(), "unknown");
        assert!(checked.explored < 3 * limits.explored, "{}", checked.explored);
    }
}

#[test]
fn hard_keys_share_one_budget() {
    let mut calls = Calls::default();
    for (key, number) in (0..20).flat_map(|key| (0..20).map(move |number| (key, number))) {
        let request = LeaseRequest { keys: vec![format!("k{key}").into()], ..shared(number, None) };
        calls.grant(Call::TryAcquire(request));
    }
    calls.now_ns = TTL_NS + 40_000_000;
    for key in 0..20 {
        calls.grant(Call::TryAcquire(LeaseRequest::exclusive("w", format!("k{key}"), TTL_NS)));
    }

    let limits = Limits { explored: 20_000, ..Limits::default() };
    let slack = Slack { rate_ppm: 10_000, ..Slack::EXACT };
    let checked = check(&calls.builder.finish(), &Options { limits, ..with_slack(slack) });
    assert_eq!(checked.verdict.word(), "unknown");
    assert!(checked.explored < 10 * limits.explored, "{}", checked.explored);
}
