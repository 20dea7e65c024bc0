//! Tests the checker on calls that never return, such as those of a crashed client.

use leasehold_selftest::differential::{Case, compare, random_history};
use leasehold_testkit::history::{
    Call, ContentionReason, History, HistoryBuilder, LeaseRequest, LimitReached, Limits, Mode,
    Options, Outcome, Slack, Verdict, check,
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use crate::searches::seeds;

const CRASHED: &str = "crashed";

fn exclusive(lease: impl Into<String>, ttl_ns: u64) -> LeaseRequest {
    LeaseRequest::exclusive(lease.into(), "k", ttl_ns)
}

fn shared(lease: impl Into<String>, ttl_ns: u64) -> LeaseRequest {
    LeaseRequest { mode: Mode::Shared { limit: None }, ..exclusive(lease, ttl_ns) }
}

fn extend(ttl_ns: u64) -> Call {
    Call::Extend { lease: "first".into(), key: "k".into(), ttl_ns }
}

fn release(lease: impl Into<String>) -> Call {
    Call::Release { lease: lease.into().into(), key: "k".into() }
}

/// Builds a history in which a client acquires the key and crashes with `open` calls in flight.
/// Another client then acquires and releases the key ten times.
fn history(open: u64, call: impl Fn(u64) -> Call) -> History {
    let mut history = HistoryBuilder::new();
    let first = history.invoke(0, CRASHED, Call::TryAcquire(exclusive("first", 5_000))).unwrap();
    history.returned(1, first, Outcome::Granted { token: 1, ttl_ns: 5_000 }).unwrap();

    for number in 1..=open {
        history.invoke(10 * number, CRASHED, call(number)).unwrap();
    }

    for turn in 0..10 {
        let at = 20_000 + 3_000 * turn;
        let lease = format!("turn-{turn}");
        let try_acquire = Call::TryAcquire(exclusive(lease.clone(), 1_000));
        let acquired = history.invoke(at, "next", try_acquire).unwrap();
        let token = 1_000 + turn;
        history.returned(at + 10, acquired, Outcome::Granted { token, ttl_ns: 1_000 }).unwrap();
        let released = history.invoke(at + 20, "next", release(lease)).unwrap();
        history.returned(at + 30, released, Outcome::Released).unwrap();
    }
    history.finish()
}

/// Any of the extensions may have been applied, in any order, and each sets a different expiry.
#[test]
fn intractable_history_reports_the_limit_reached() {
    let server = Slack { rate_ppm: 500, jitter_ns: 50, resolution_ns: 10 };
    let limits = Limits { explored: 20_000, ..Limits::default() };
    let history = history(20, |number| extend(5_000 + 7 * number));

    let checked = check(&history, &Options { slack: server, limits, ..Options::default() });
    let Verdict::Unknown(reached) = checked.verdict else { panic!("{:?}", checked.verdict) };
    assert!(matches!(reached, LimitReached::Explored(_) | LimitReached::Compared(_)), "{reached}");
}

/// The checker needs to explore only one of several equivalent calls.
#[test]
fn equivalent_open_calls_are_decided_within_limit() {
    let acquire = |request| Call::Acquire { request, deadline_ns: 10_000 };
    // A `Locker` releases the lease id of an attempt that got no response.
    let try_then_release = |number| match number % 2 {
        1 => Call::TryAcquire(shared(format!("reader-{number}"), 5_000)),
        _ => release(format!("reader-{}", number - 1)),
    };
    let calls: [&dyn Fn(u64) -> Call; 7] = [
        &try_then_release,
        &|number| Call::TryAcquire(shared(format!("reader-{number}"), 5_000)),
        &|number| Call::TryAcquire(shared(format!("reader-{number}"), 5_000 + 7 * number)),
        &|number| acquire(shared(format!("reader-{number}"), 5_000)),
        &|_| extend(5_000),
        &|_| Call::TryAcquire(exclusive("first", 5_000)),
        &|_| acquire(exclusive("second", 5_000)),
    ];
    let limits = Limits { explored: 50_000, ..Limits::default() };

    for (index, call) in calls.into_iter().enumerate() {
        let checked = check(&history(20, call), &Options { limits, ..Options::default() });
        assert!(checked.verdict.is_ok(), "{index}: {checked:?}");
    }
}

/// Generates open calls of one kind, mixed with a few calls that have random outcomes.
fn mostly_open(seed: u64) -> Case {
    let rng = &mut SmallRng::seed_from_u64(seed);
    let mut history = HistoryBuilder::new();
    let kind = rng.random_range(0..5);
    let mut at = 0;
    let mut token = 0;

    for number in 0..6 {
        at += rng.random_range(0..=2);
        let ttl_ns = rng.random_range(2..=3);

        if number > 0 && rng.random_bool(0.5) {
            let request = match kind {
                0 | 1 | 4 => shared(format!("reader-{number}"), ttl_ns),
                _ => exclusive("first", ttl_ns),
            };
            let call = match kind {
                0 | 2 | 4 => Call::TryAcquire(request),
                1 => Call::Acquire { request, deadline_ns: 20 },
                _ => extend(ttl_ns),
            };
            history.invoke(at, CRASHED, call).unwrap();
            if kind == 4 {
                at += rng.random_range(0..=1);
                history.invoke(at, CRASHED, release(format!("reader-{number}"))).unwrap();
            }
            continue;
        }

        let lease = if number == 0 { "first".to_owned() } else { format!("next-{number}") };
        let reads = rng.random_bool(0.3);
        let request = if reads { shared(lease, ttl_ns) } else { exclusive(lease, ttl_ns) };
        let op = history.invoke(at, "next", Call::TryAcquire(request)).unwrap();

        at += rng.random_range(0..=1);
        let outcome = if number > 0 && rng.random_bool(0.6) {
            Outcome::Held { reason: ContentionReason::Lease }
        } else {
            token += rng.random_range(1..=3);
            Outcome::Granted { token, ttl_ns }
        };
        history.returned(at, op, outcome).unwrap();
    }

    let options = random_history(seed, 1).options;
    Case { history: history.finish(), options, corrupted: false }
}

#[test]
fn checker_agrees_with_brute_force_on_equivalent_open_calls() {
    let mut allowed = 0;
    let mut rejected = 0;

    for seed in seeds(1_000) {
        let compared = compare(&mostly_open(seed), false);
        assert!(!compared.disagree(), "seed {seed}: {compared:?}");
        allowed += usize::from(compared.brute == Some(true));
        rejected += usize::from(compared.brute == Some(false));
    }

    assert!(allowed > 200 && rejected > 200, "{allowed} {rejected}");
}

#[test]
fn for_events_scales_with_history_length_and_limit() {
    let limits = Limits::default();
    assert!(limits.for_events(100) < 3_000_000);
    assert_eq!(limits.for_events(1_000_000), limits.explored);
    assert!(Limits { explored: u64::MAX, ..limits }.for_events(1) > limits.explored);
    assert_eq!(Limits { explored: 20_000, ..limits }.for_events(1_000), 20_000);
}
