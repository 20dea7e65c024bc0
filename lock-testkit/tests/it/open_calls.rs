//! Histories with calls that were never answered: of a client that crashed, for one.

use leasehold_testkit::{
    check::{
        LimitReached, Limits,
        lock::{Options, Verdict, check},
    },
    history::{Call, ContentionReason, History, HistoryBuilder, LeaseRequest, Mode, Outcome},
    model::lock::Slack,
    selftest::differential::{Case, compare, random_history},
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use crate::searches::seeds;

const CRASHED: &str = "crashed";

fn exclusive(lease: impl Into<String>, ttl_ns: u64) -> LeaseRequest {
    LeaseRequest::exclusive(lease.into(), "k", ttl_ns)
}

fn reading(lease: impl Into<String>, ttl_ns: u64) -> LeaseRequest {
    LeaseRequest { mode: Mode::Shared { limit: None }, ..exclusive(lease, ttl_ns) }
}

fn extending(ttl_ns: u64) -> Call {
    Call::Extend { lease: "first".into(), key: "k".into(), ttl_ns }
}

fn releasing(lease: impl Into<String>) -> Call {
    Call::Release { lease: lease.into().into(), key: "k".into() }
}

/// A client takes the key, makes `open` calls that nobody answers, and is gone; another one takes
/// the key in turns.
fn history(open: u64, call: impl Fn(u64) -> Call) -> History {
    let mut history = HistoryBuilder::new();
    let first = history.invoke(0, CRASHED, Call::TryAcquire(exclusive("first", 5_000))).unwrap();
    history.returned(1, first, Outcome::Granted { token: 1, ttl_ns: 5_000 }).unwrap();
    for number in 1..=open {
        history.invoke(10 * number, CRASHED, call(number)).unwrap();
    }
    for turn in 0..10 {
        let (at, lease) = (20_000 + 3_000 * turn, format!("turn-{turn}"));
        let taking = Call::TryAcquire(exclusive(lease.clone(), 1_000));
        let taken = history.invoke(at, "next", taking).unwrap();
        let token = 1_000 + turn;
        history.returned(at + 10, taken, Outcome::Granted { token, ttl_ns: 1_000 }).unwrap();
        let released = history.invoke(at + 20, "next", releasing(lease)).unwrap();
        history.returned(at + 30, released, Outcome::Released).unwrap();
    }
    history.finish()
}

/// Any of them may have counted, in any order, and each ends the lease at another time.
#[test]
fn what_can_not_be_decided_is_given_up_soon_and_says_why() {
    let server = Slack { rate_ppm: 500, jitter_ns: 50, resolution_ns: 10 };
    let limits = Limits { explored: 20_000, ..Limits::default() };
    let history = history(20, |number| extending(5_000 + 7 * number));
    let checked = check(&history, &Options { slack: server, limits, ..Options::default() });
    let Verdict::Unknown(reached) = checked.verdict else { panic!("{:?}", checked.verdict) };
    assert!(matches!(reached, LimitReached::Explored(_) | LimitReached::Compared(_)), "{reached}");
}

/// They may have counted too, but one stands for all that are like it.
#[test]
fn open_calls_that_are_alike_are_decided() {
    let waiting = |request| Call::Acquire { request, deadline_ns: 10_000 };
    // As a locker does that got no answer.
    let given_up = |number| match number % 2 {
        1 => Call::TryAcquire(reading(format!("reader-{number}"), 5_000)),
        _ => releasing(format!("reader-{}", number - 1)),
    };
    let calls: [&dyn Fn(u64) -> Call; 7] = [
        &given_up,
        &|number| Call::TryAcquire(reading(format!("reader-{number}"), 5_000)),
        &|number| Call::TryAcquire(reading(format!("reader-{number}"), 5_000 + 7 * number)),
        &|number| waiting(reading(format!("reader-{number}"), 5_000)),
        &|_| extending(5_000),
        &|_| Call::TryAcquire(exclusive("first", 5_000)),
        &|_| waiting(exclusive("second", 5_000)),
    ];
    let limits = Limits { explored: 50_000, ..Limits::default() };
    for (index, call) in calls.into_iter().enumerate() {
        let checked = check(&history(20, call), &Options { limits, ..Options::default() });
        assert!(checked.verdict.is_ok(), "{index}: {checked:?}");
    }
}

/// Calls of one kind that nobody answers, and between them a few answers at random.
fn mostly_open(seed: u64) -> Case {
    let rng = &mut SmallRng::seed_from_u64(seed);
    let mut history = HistoryBuilder::new();
    let (kind, mut at, mut token) = (rng.random_range(0..5), 0, 0);
    for number in 0..6 {
        at += rng.random_range(0..=2);
        let ttl_ns = rng.random_range(2..=3);
        if number > 0 && rng.random_bool(0.5) {
            let request = match kind {
                0 | 1 | 4 => reading(format!("reader-{number}"), ttl_ns),
                _ => exclusive("first", ttl_ns),
            };
            let call = match kind {
                0 | 2 | 4 => Call::TryAcquire(request),
                1 => Call::Acquire { request, deadline_ns: 20 },
                _ => extending(ttl_ns),
            };
            history.invoke(at, CRASHED, call).unwrap();
            if kind == 4 {
                at += rng.random_range(0..=1);
                history.invoke(at, CRASHED, releasing(format!("reader-{number}"))).unwrap();
            }
            continue;
        }
        let lease = if number == 0 { "first".to_owned() } else { format!("next-{number}") };
        let reads = rng.random_bool(0.3);
        let request = if reads { reading(lease, ttl_ns) } else { exclusive(lease, ttl_ns) };
        let asked = history.invoke(at, "next", Call::TryAcquire(request)).unwrap();
        at += rng.random_range(0..=1);
        let outcome = if number > 0 && rng.random_bool(0.6) {
            Outcome::Held { reason: ContentionReason::Lease }
        } else {
            token += rng.random_range(1..=3);
            Outcome::Granted { token, ttl_ns }
        };
        history.returned(at, asked, outcome).unwrap();
    }
    let options = random_history(seed, 1).options;
    Case { history: history.finish(), options, corrupted: false }
}

#[test]
fn brute_force_says_the_same_of_open_calls_that_are_alike() {
    let (mut allowed, mut refused) = (0, 0);
    for seed in seeds(1_000) {
        let compared = compare(&mostly_open(seed), false);
        assert!(!compared.disagree(), "seed {seed}: {compared:?}");
        allowed += usize::from(compared.brute == Some(true));
        refused += usize::from(compared.brute == Some(false));
    }
    assert!(allowed > 200 && refused > 200, "{allowed} {refused}");
}

#[test]
fn a_long_history_may_take_more_and_a_higher_limit_allows_more() {
    let limits = Limits::default();
    assert!(limits.for_events(100) < 3_000_000);
    assert_eq!(limits.for_events(1_000_000), limits.explored);
    assert!(Limits { explored: u64::MAX, ..limits }.for_events(1) > limits.explored);
    assert_eq!(Limits { explored: 20_000, ..limits }.for_events(1_000), 20_000);
}
